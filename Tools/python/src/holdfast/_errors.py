"""The errors of the package. The class of an error says whether anything has changed."""

from collections.abc import Sequence

from ._writes import Write


class Error(Exception):
    """The base class. `code` is the node's error code, and `status` the HTTP status if there was a response."""

    retryable = False
    """Whether it is safe to repeat the same call, and the call may then succeed."""

    def __init__(self, message: str, code: str = "other", status: int | None = None) -> None:
        super().__init__(message)
        self.code, self.status = code, status


class Unavailable(Error):
    """Nothing was changed, and the cause is probably temporary."""

    retryable = True


class Full(Unavailable):
    """Nothing was queued, because a queue has reached its limit or a disk is full."""

    _is_queue_limit = False


class NotPrimary(Unavailable):
    """This region may not write now, and the block of `Lease.write` has not run."""

    primary: str | None = None
    """The primary in the node's latest response. It can be this region, if that has no lease at the moment."""


class OutcomeUnknown(Error):
    """The change may have been made, or may still be made.

    It is not `retryable` if the client numbered the writes, because the same call would give them new identities.
    """

    writes: Sequence[Write] = ()
    """The writes of an append, with their identities. It is always safe to append these again."""


class Rejected(Error):
    """Nothing was changed, and the same call will fail again until you correct its cause."""


class StaleEpoch(Rejected):
    """Nothing was changed, because the primary has changed or the store was restored since the given epoch."""


class Unauthorized(Rejected):
    """Nothing was changed, because the token is missing, unknown or lacks the role, or a certificate is not trusted."""
