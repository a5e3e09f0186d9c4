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
        self._request: str | None = None  # the command or query to which this is the response

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class GatherError(MoonclaveError):
    """Some calls of a list have failed. The code is "calls_failed".

    Each position of the list is a key of either `results` or `errors`. `outcome_unknown` is true if
    it is for any of the errors, each of which has its own `key`.
    """

    def __init__(self, results: dict[int, Any], errors: dict[int, MoonclaveError]):
        position, first = next(iter(errors.items()))
        count = f"{len(errors)} of {len(results) + len(errors)} calls"
        super().__init__({
            "code": "calls_failed",
            "message": f"{count} have failed, the first at position {position} with {first}",
            "outcome_unknown": any(error.outcome_unknown for error in errors.values()),
        })
        self.results, self.errors, self.__cause__ = results, errors, first

    def __reduce__(self) -> tuple[Any, ...]:  # A pool of processes pickles its exceptions.
        return GatherError, (self.results, self.errors)


def error_of(code: str, message: str, **fields: Any) -> MoonclaveError:
    return MoonclaveError({"code": code, "message": message, **fields})


def is_outage(error: MoonclaveError) -> bool:
    """Returns true if the client has given up on a request that may succeed later."""
    return not error.status and error.code in ("timeout", "unavailable")
