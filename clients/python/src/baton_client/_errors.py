"""The errors of this library."""


class BatonError(Exception):
    """The base class. `code` is the server's error code, or one of the library's own."""

    code = "UNKNOWN"

    def __init__(self, *args: object, code: str | None = None) -> None:
        super().__init__(*args)
        if code is not None:
            self.code = code


class Lost(BatonError):
    """This process may no longer use the partition."""

    code = "LOST"


class InvalidSetting(BatonError, ValueError):
    """An argument or an environment variable cannot be used."""

    code = "INVALID_SETTING"


class MissingFile(InvalidSetting, FileNotFoundError):
    """The CA file or the token file does not exist."""


class NoAnswer(BatonError, TimeoutError):
    """No node responded in time. The request may or may not have been carried out."""

    code = "NO_ANSWER"


class Refused(BatonError, RuntimeError):
    """The server refused a request, and a retry would not help."""


class OffsetRefused(BatonError, ValueError):
    """The server refused an offset or its metadata."""


class MemberEnded(BatonError, RuntimeError):
    """The member stopped because of an unexpected error, which is in `__cause__`."""

    code = "MEMBER_ENDED"


class NotOwner(BatonError):
    """The process is not serving the key, which corresponds to HTTP status 421.

    `Member.serve` raises it. Raise it in `send` to make `Router.call` retry.
    """

    code = "NOT_OWNER"


class NoRoute(BatonError, TimeoutError):
    """No owner accepted a router's request in time. The message says why."""

    code = "NO_OWNER"


class NotCommitted(BatonError):
    """A `fenced` block finished, but its transaction had failed or was rolled back."""

    code = "NOT_COMMITTED"


class NotInTransaction(BatonError):
    """`fence` was called outside a transaction, where its lock would protect nothing."""

    code = "NOT_IN_TRANSACTION"


class FenceBlocked(BatonError):
    """`register` cannot lock the fence, because another database session holds it."""

    code = "FENCE_BLOCKED"


class KafkaError(BatonError):
    """Kafka records cannot be read."""

    code = "KAFKA_ERROR"
