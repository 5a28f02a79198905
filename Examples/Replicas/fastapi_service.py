"""One region of the order service, with FastAPI and SQLAlchemy. DATABASE is the URL of its database."""

import os

import fastapi
import holdfast
import pydantic
import sqlalchemy
from sqlalchemy import orm


class Base(orm.DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: orm.Mapped[str] = orm.mapped_column(primary_key=True)
    item: orm.Mapped[str]
    count: orm.Mapped[int]


class OrderForm(pydantic.BaseModel):
    item: str = pydantic.Field(pattern=r"^[^\x00]+$")
    count: int = pydantic.Field(gt=0, lt=1000)


def apply(session: orm.Session, entry: holdfast.Entry) -> None:
    if not session.get(Order, entry.key.decode()):
        session.add(Order(id=entry.key.decode(), **OrderForm.model_validate_json(entry.value).model_dump()))


engine = sqlalchemy.create_engine(os.environ["DATABASE"])
receiver = holdfast.Receiver(engine, apply, token=os.environ["RECEIVER_TOKEN"])
app = fastapi.FastAPI()
app.add_route("/writes", receiver.asgi, methods=["POST"])  # type: ignore[arg-type]
node = holdfast.Client(os.environ["NODES"].split(","))
lease = holdfast.Lease(node, region=os.environ["REGION"]).start()


# The calls of Holdfast block. FastAPI runs a function without 'async' in a thread.
@app.put("/orders/{order}")
def place(order: str, form: OrderForm) -> dict[str, str]:
    if not order.isprintable() or len(order) > 100:
        raise fastapi.HTTPException(400, "An order's ID has up to 100 printable characters.")
    try:
        with lease.write() as epoch:
            node.append(["us", "eu", "ap"], holdfast.put(order, form.model_dump_json()), epoch=epoch)
    except holdfast.Error as error:
        raise fastapi.HTTPException(413 if error.status == 413 else 503, str(error)) from error
    return {"id": order}
