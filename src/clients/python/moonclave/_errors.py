"""The error that the client's methods raise."""
from __future__ import annotations

from typing import Any


class MoonclaveError(Exception):
    """An error from the app, the cluster or the client. `fields` has all of the app's fields.

    If `outcome_unknown` is true, the command may have been applied. To find out, send it again
    with `key`, within five minutes of the first time. The client's own errors have no `status`.
    """

    def __init__(self, fields: dict[str, Any]):
        super().__init__(fields)
        self.fields = fields
        self.code: str = fields["code"]
        self.message: str = fields.get("message", self.code)
        self.status: int | None = fields.get("status")
        self.outcome_unknown: bool = fields.get("outcome_unknown", False)
        self.key: str | None = fields.get("key")
        self.cursor: str | None = fields.get("cursor")

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


def error_of(code: str, message: str, **fields: Any) -> MoonclaveError:
    return MoonclaveError({"code": code, "message": message, **fields})


def is_outage(error: MoonclaveError) -> bool:
    """Returns true if the client has given up on a request that may succeed later."""
    return not error.status and error.code in ("timeout", "unavailable")


def is_refusal(error: BaseException) -> bool:
    """Returns true if the cluster has refused a request for the moment.

    A request that has timed out may have been executed, so it was not refused.
    """
    if not isinstance(error, MoonclaveError):
        return False
    if not error.status:
        return error.code == "unavailable"
    is_unknown = (error.status, error.code) in ((504, "timeout"), (507, "commit_unknown"))
    return (error.status in (408, 429) or error.status > 500) and not is_unknown
