"""One region of the order service, as a Django project in one file. DATABASE is its database's settings, as JSON."""

import json
import os
from collections.abc import Iterable
from wsgiref.types import StartResponse, WSGIEnvironment

import holdfast
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import models
from django.http import HttpRequest, JsonResponse
from django.urls import re_path
from django.views.decorators.http import require_http_methods

settings.configure(ROOT_URLCONF=__name__, DATABASES={"default": json.loads(os.environ["DATABASE"])})
django_application = get_wsgi_application()


class Order(models.Model):
    id: "models.TextField[str, str]" = models.TextField(primary_key=True)
    item: "models.TextField[str, str]" = models.TextField()
    count: "models.IntegerField[int, int]" = models.IntegerField()
    objects: "models.Manager[Order]"

    class Meta:
        app_label, db_table = "shop", "orders"


def apply(_connection: object, entry: holdfast.Entry) -> None:
    Order.objects.get_or_create(id=entry.key.decode(), defaults=json.loads(entry.value))


receiver = holdfast.Receiver(holdfast.DjangoDatabase("default"), apply, token=os.environ["RECEIVER_TOKEN"])


def application(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    if environ["PATH_INFO"] == "/writes":
        return receiver(environ, start_response)
    return django_application(environ, start_response)


node = holdfast.Client(os.environ["NODES"].split(","))
lease = holdfast.Lease(node, region=os.environ["REGION"]).start()


@require_http_methods(["PUT"])
def place(request: HttpRequest, order: str) -> JsonResponse:
    try:
        match json.loads(request.body):
            case {"item": str(item), "count": int(count)} if item.isprintable() and 0 < count < 1000:
                write = holdfast.put(order, json.dumps({"item": item, "count": int(count)}))
            case _:
                raise ValueError("An order needs an item, and a count from 1 to 999.")
        with lease.write() as epoch:
            node.append(["us", "eu", "ap"], write, epoch=epoch)
    except ValueError as error:
        return JsonResponse({"error": str(error)}, status=400)
    except holdfast.Error as error:
        return JsonResponse({"error": str(error)}, status=413 if error.status == 413 else 503)
    return JsonResponse({"id": order})


urlpatterns = [re_path(r"^orders/(?P<order>[\w-]{1,100})$", place)]
