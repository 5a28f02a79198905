"""The service of the guide that SERVICE names. It also records each admitted write, and each call of `apply`."""

import contextlib
import json
import os
import pkgutil
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import holdfast

_admission = threading.local()


class Lease(holdfast.Lease):
    @contextlib.contextmanager
    def write(self) -> Iterator[int]:
        asked = time.monotonic()
        with super().write() as epoch:
            _admission.fields = [self.region, epoch, asked, time.monotonic(), os.getpid()]
            yield epoch


class Client(holdfast.Client):
    def append(self, regions: list[str], writes: Any, *, epoch: int) -> list[holdfast.Receipt]:
        order = (writes if isinstance(writes, holdfast.Write) else writes[0]).key.decode()
        with open("../admitted.jsonl", "a") as log:
            log.write(json.dumps([order, *_admission.fields]) + "\n")
        return super().append(regions, writes, epoch=epoch)


class Receiver(holdfast.Receiver):
    """The services ignore a repeated order, so their own table cannot show a second delivery."""

    def __init__(self, database: Any, apply: Callable[[Any, holdfast.Entry], None], token: str) -> None:
        def observed(handle: Any, entry: holdfast.Entry) -> None:
            apply(handle, entry)
            statement = f"INSERT INTO effects SELECT count(*), '{int(entry.key)}' FROM effects"
            if hasattr(handle, "cursor"):
                handle.cursor().execute(statement)
            else:
                handle.connection().exec_driver_sql(statement)

        super().__init__(database, observed, token=token)


holdfast.Client, holdfast.Lease, holdfast.Receiver = Client, Lease, Receiver
app = pkgutil.resolve_name(os.environ["SERVICE"])
