"""One command or query on its way: how it is sent, and what its attempts have shown so far."""
from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from ._clock import Stopwatch
from ._errors import MoonclaveError, error_of
from ._json import encode, parse

if TYPE_CHECKING:
    from ._nodes import Node
    from ._sessions import Session

GATHERED_PATH = "/v1/command/$calls"
SESSION_KEY = re.compile(r"\$session\.([0-9]+)\.([0-9]+)")


@lru_cache(maxsize=1024)
def path_of(kind: str, name: str) -> str:
    return f"/v1/{kind}/{quote(name, safe='')}"


class Request:
    """A command has `once`, the headers that make its retries safe, and usually a `key`.

    A command whose `once` is empty may be applied twice. It succeeds if it is rejected with
    `done_code` after an attempt that may have been applied.
    """

    key: str | None = None
    # If its session has ended without applying the command, every retry continues with this key.
    # For a command without a session, it is equal to `key`.
    lasting_key: str | None = None
    session: Session | None = None  # the client's own session in which the command has `sequence`
    session_id = sequence = ""
    done_code: str | None = None
    # In a gathered request, these parts of the line stand before and after the arguments.
    line_start, line_end = b"", b"]"

    is_unknown = False  # An attempt may have been executed.
    # Under another owner, the same key would apply the command again. The owner of the unknown
    # attempts is the name in their token, or else the token itself.
    owner: object = None
    elapsed: Stopwatch | None = None  # the time that has been used, once an attempt is unknown

    has_ended = False
    is_settled = False  # The cluster has sent the request's own reply.
    is_late = False  # Its time has run out.
    result: Any = None
    error: MoonclaveError | None = None

    def __init__(self, path: str, args: Any, once: dict[str, str] | None, parameters: str = ""):
        self.path, self.once, self.parameters = path, once, parameters
        self.body = b"{}" if args is None else encode(args)
        self.reasons: dict[Node, str] = {}  # the last failure at each node

    def use_key(self, key: str) -> None:
        """A session's key is never sent as a key, because a node of 1.2.0 would find it new."""
        self.session = None
        if found := SESSION_KEY.fullmatch(str(key)):
            self.use_sequence(found[1], found[2])
        else:
            self.key = self.lasting_key = key
            self.session_id, self.once = "", {"idempotency-key": key}

    def use_session(self, session: Session) -> None:
        self.session = session
        self.use_sequence(session.id, str(session.sequence))

    def use_sequence(self, session_id: str, sequence: str) -> None:
        self.session_id, self.sequence = session_id, sequence
        self.key = f"$session.{session_id}.{sequence}"
        self.lasting_key = f"ended.{session_id}.{sequence}"
        self.once = {"moonclave-session": session_id, "moonclave-sequence": sequence}

    def has_lost_session(self, error: MoonclaveError) -> bool:
        """The message tells the end of the command's session from an app's own rejection."""
        start = f"session {self.session_id} is not open"
        is_expired = error.code == "session_expired" and str(error.message).startswith(start)
        return is_expired and bool(self.session_id)

    def line(self) -> bytes:
        """Returns the request as a line of a gathered request."""
        if self.session:
            return b"%b%b,%b]" % (self.line_start, self.body, self.sequence.encode())
        if self.key:
            return b'%b%b,"%b"]' % (self.line_start, self.body, self.key.encode())
        return self.line_start + self.body + self.line_end

    def end(self, outcome: Any) -> None:
        """Ends the request with a result or a MoonclaveError."""
        self.has_ended = True
        if isinstance(outcome, MoonclaveError):
            self.error = outcome
        else:
            self.result = outcome

    def outcome(self) -> Any:
        """Returns the result, or raises the error."""
        if self.error:
            raise self.error
        return self.result


def error_in(status: int, fields: Any) -> MoonclaveError:
    """Returns the error that a response with this status and this `error` object stands for."""
    if isinstance(fields, dict) and isinstance(fields.get("code"), str):
        return MoonclaveError({**fields, "status": status})
    message = f"the response, with the status {status}, is not that of a node"
    if 400 <= status < 500:
        return error_of("bad_response", message, status=status)
    return error_of("timeout", message)


def decode(status: int, body: bytes) -> Any:
    """Returns the result in a response, or raises its error."""
    try:
        value = parse(body)
    except ValueError:
        raise error_in(status, None) from None
    if status == 200:
        return value
    raise error_in(status, value.get("error") if isinstance(value, dict) else None)


def decode_lines(count: int, body: bytes, missing: MoonclaveError) -> list[Any]:
    """Returns each request's result or error from a gathered response, which may be cut off."""
    outcomes: list[Any] = [missing] * count
    for line in body.split(b"\n")[:-1]:
        try:
            position, status, value = parse(line)
            outcomes[position] = value if status == 200 else error_in(status, value)
        except (ValueError, LookupError, TypeError):
            break
    return outcomes
