"""The Python client of holdfast-node.

`Client` queues and reads writes, `Lease` admits writes only in the primary region, and `Receiver` applies a queue to a
database exactly once. Documentation/Python.md in Holdfast's repository is the guide.
"""

from ._appender import Receipt
from ._client import Batch, Client, Primary
from ._errors import Error, Full, NotPrimary, OutcomeUnknown, Rejected, StaleEpoch, Unauthorized, Unavailable
from ._lease import Lease
from ._receiver import Receiver
from ._sources import DjangoDatabase
from ._writes import Entry, Identity, Write, delete, put

__version__ = "2.0.0"

__all__ = [
    "Batch",
    "Client",
    "DjangoDatabase",
    "Entry",
    "Error",
    "Full",
    "Identity",
    "Lease",
    "NotPrimary",
    "OutcomeUnknown",
    "Primary",
    "Receipt",
    "Receiver",
    "Rejected",
    "StaleEpoch",
    "Unauthorized",
    "Unavailable",
    "Write",
    "delete",
    "put",
]
