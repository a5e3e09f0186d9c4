"""Sends a list of commands and queries in parts, one request after another."""
from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any

from ._errors import GatherError, MoonclaveError, error_of
from ._json import encode
from ._request import Request, path_of
from ._transport import Transport

LINE_BYTES = 64  # allows for the usual key or sequence number, and the punctuation of a line
CONSISTENCIES = ("linearizable", "lease", "stale")
VALID_KEY = re.compile(r"[ -~\x80-\xff]+")  # what a header can carry
# Other keys are sent alone, because they would differ in JSON, or belong to an earlier session.
GATHERED_KEY = re.compile(r"(?!\$session\.)[!#-\[\]-~]+")


@lru_cache(maxsize=1024)
def line_start(kind: str, name: str) -> bytes:
    return encode([kind, name])[:-1] + b","


def request_of(kind: str, name: str, args: Any = None, options: Any = None) -> Request:
    """Returns the request for an entry of the list. Raises an exception if the entry is wrong."""
    if kind not in ("command", "query") or not isinstance(name, str) or not name:
        raise TypeError('a call begins with "command" or "query", and a name')
    request = Request(path_of(kind, name), args, {} if kind == "command" else None)
    request.line_start = line_start(kind, name)
    if options is None:
        return request

    known = "key" if kind == "command" else "consistency"
    if not isinstance(options, Mapping) or options.keys() - {known}:
        raise TypeError(f"the options of a {kind} are a dict with `{known}`")
    value = options.get(known)
    if value is None:
        return request
    if kind == "query":
        if value not in CONSISTENCIES:
            raise ValueError('the consistency must be "linearizable", "lease" or "stale"')
        request.parameters, request.line_end = "&consistency=" + value, b',"%b"]' % value.encode()
    elif isinstance(value, str) and VALID_KEY.fullmatch(value):
        request.use_key(value)
    else:
        raise ValueError("a key must be a string of printable Latin-1 characters")
    return request


class Gathering:
    """One list on its way. `results` and `errors` have the outcomes so far, by position."""

    def __init__(self, transport: Transport, calls: list[Sequence[Any]], timeout: float):
        self.transport, self.calls, self.timeout = transport, calls, timeout
        self.results: dict[int, Any] = {}
        self.errors: dict[int, MoonclaveError] = {}
        self.was_late = False  # The previous call has run out of time.
        self.outage: MoonclaveError | None = None  # the error of the calls that are no longer sent

    def run(self) -> list[Any]:
        for part in self.parts():
            self.send(part)
        if self.errors:
            errors = {position: self.errors[position] for position in sorted(self.errors)}
            raise GatherError(self.results, errors)
        return list(self.results.values())

    def parts(self) -> Iterator[dict[int, Request]]:
        """Yields as many requests at a time as a session and a gathered request can take."""
        transport, size = self.transport, 0
        part: dict[int, Request] = {}
        for position, call in enumerate(self.calls):
            try:
                if not isinstance(call, (tuple, list)) or not 2 <= len(call) <= 4:
                    raise TypeError("a call is a tuple of its kind, name, arguments and options")
                request = request_of(*call)
            except (TypeError, ValueError, RecursionError) as problem:
                self.errors[position] = error_of("bad_request", str(problem))
                continue
            more = len(request.line_start) + len(request.body) + LINE_BYTES
            if part and (
                len(part) >= transport.sessions.window or size + more > transport.gathered_bytes_max
            ):
                yield part
                part, size = {}, 0
            part[position], size = request, size + more
        if part:
            yield part

    def send(self, part: dict[int, Request]) -> None:
        transport, requests = self.transport, [] if self.outage else list(part.values())
        together = [one for one in requests if not one.key or GATHERED_KEY.fullmatch(one.key)]
        commands = [one for one in requests if one.once == {}]
        if commands:
            transport.sessions.number(commands, transport.credentials.owner())
        if together:
            transport.settle(together, self.timeout)

        for position, request in part.items():
            if not request.has_ended and not self.outage:
                transport.settle([request], self.timeout)
            if not request.has_ended:
                transport.give_up(request, "the list was given up", self.outage)
            self.note(position, request)
        if commands:
            transport.finish(commands, self.timeout)

    def note(self, position: int, request: Request) -> None:
        """Keeps an outcome. A single query may be slow, but any other delay shows an outage."""
        error = request.error
        if not error:
            self.results[position], self.was_late = request.result, False
            return
        self.errors[position] = error
        is_slow_query = request.once is None and request.is_unknown and not self.was_late
        self.was_late = request.is_late
        if request.is_late and not is_slow_query and not self.outage:
            message = f"the call was not sent, because an earlier one has run out of time ({error})"
            self.outage = self.transport.ending() or error_of("unavailable", message)
