"""Sends a request until it has an outcome: connections, failover and retries."""
from __future__ import annotations

import http.client
import json
import math
import os
import random
import re
import selectors
import ssl
import time
import uuid
from collections import deque
from typing import Any, Callable, Sequence
from urllib.parse import quote, urlsplit

from ._clock import stopwatch

# A silent node gets a quarter of a request's time, within these limits, before another is tried.
ATTEMPT_S_MIN, ATTEMPT_S_MAX = 1, 10
NODE_SHARE = 0.9  # the node's share of an attempt's time, so that its own error still arrives
COMMAND_S_MAX = 150  # half of the time for which the cluster keeps every idempotency key
POLL_S = 5  # the length of one long poll
IDLE_S, IDLE_MAX = 30, 64  # limits of the idle connections to each node

# The errors that are retried. After the first kind, the request was not executed.
NOT_EXECUTED = {
    (503, "unavailable"), (503, "not_leader"), (503, "shutting_down"), (503, "overloaded"),
    (429, "overloaded"), (507, "disk_full"), (408, "bad_response"), (429, "bad_response"),
    (None, "unavailable"),
}
MAYBE_EXECUTED = {(504, "timeout"), (507, "commit_unknown"), (500, "internal"), (None, "timeout")}
# These come before the node looks at the idempotency key.
EARLY = {(401, "unauthorized"), (403, "forbidden"), (413, "too_large"), (500, "script_error")}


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


def is_outcome(error: MoonclaveError) -> bool:
    """Returns true if the error also settles the earlier attempts of a command."""
    is_stored = error.status is not None and error.status <= 500 and error.status not in (408, 429)
    return is_stored and error.code != "bad_response" and (error.status, error.code) not in EARLY


def path_of(kind: str, name: str) -> str:
    return f"/v1/{kind}/{quote(name, safe='')}"


def check_integer(digits: str) -> None:
    if not -(2**63) <= int(digits) < 2**63:  # A node would round it.
        raise ValueError(f"{digits} does not fit in 64 bits: send it as a string")


def encode(value: Any) -> bytes:
    text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    if re.search("[0-9]{19}", text):
        json.loads(text, parse_int=check_integer)
    return text.encode()


def decode(status: int, body: bytes) -> Any:
    """Returns the result in a response, or raises its error."""
    try:
        value = json.loads(body)
        if status == 200:
            return value
        if isinstance(value["error"]["code"], str):
            raise MoonclaveError({**value["error"], "status": status})
    except (ValueError, LookupError, TypeError):
        pass
    message = f"the response, with the status {status}, is not that of a node"
    if 400 <= status < 500:
        raise error_of("bad_response", message, status=status)
    raise error_of("timeout", message)


class Node:
    """One address and its idle connections. The operations of a deque are thread-safe."""

    def __init__(self, url: str, ca_file: str | None):
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"{url!r} must be a node's URL, like http://127.0.0.1:9091")
        self.url, self.authority, self.prefix = url, parts.netloc, parts.path.rstrip("/")
        self.tls = ssl.create_default_context(cafile=ca_file) if parts.scheme == "https" else None
        self.idle: deque[Any] = deque()

    def take_idle(self) -> http.client.HTTPConnection | None:
        """Returns a connection that the node has not closed, and that no parent process shares."""
        while True:
            try:
                connection, pid, age = self.idle.pop()
            except IndexError:
                return None
            with selectors.DefaultSelector() as selector:
                selector.register(connection.sock, selectors.EVENT_READ)
                if pid == os.getpid() and age() < IDLE_S and not selector.select(0):
                    return connection
            connection.close()

    def connect(self, seconds: float) -> http.client.HTTPConnection:
        connection = (
            http.client.HTTPSConnection(self.authority, timeout=seconds, context=self.tls)
            if self.tls
            else http.client.HTTPConnection(self.authority, timeout=seconds)
        )
        try:
            connection.connect()
        except OSError as problem:
            connection.close()
            raise error_of("unavailable", str(problem)) from problem
        return connection

    def post(self, path: str, body: bytes, headers: dict[str, str], seconds: float) -> Any:
        elapsed, is_complete = stopwatch(), False
        connection = self.take_idle() or self.connect(seconds)
        try:
            left = seconds - elapsed()
            if left <= 0:
                raise error_of("unavailable", "connecting took too long")
            connection.sock.settimeout(left)
            try:
                connection.request("POST", self.prefix + path, body, headers)
            except ConnectionError:
                pass  # A node may reject a large request before it has read all of it.
            with connection.getresponse() as response:
                text = response.read()
            is_complete = True
        except (OSError, http.client.HTTPException) as problem:
            raise error_of("timeout", f"no response: {problem}") from problem
        finally:
            # Otherwise the next request could receive the late response to this one.
            if is_complete and connection.sock and len(self.idle) < IDLE_MAX:
                self.idle.append((connection, os.getpid(), stopwatch()))
            else:
                connection.close()
        return decode(response.status, text)


class Transport:
    """Threads share only the idle connections, and the number of the node to try first."""

    def __init__(
        self, nodes: Sequence[Node], token: str | None, timeout: float, log: Callable[[str], Any]
    ):
        self.nodes, self.timeout, self.log, self.current = nodes, timeout, log, 0
        self.headers = {"content-type": "application/json"}
        if token:
            self.headers["authorization"] = "Bearer " + token

    def ask(
        self, path: str, args: Any, timeout: float | None = None, *,
        once: dict[str, str] | None = None, parameters: str = "", wait: float = 0,
    ) -> Any:
        """Returns a request's result. A command has the headers `once`, which make retries safe.

        The node may delay its response for `wait` seconds.
        """
        timeout = self.timeout if timeout is None else timeout
        if not 0 < timeout <= 86400:
            raise ValueError("timeout is in seconds, more than 0 and at most a day")
        left = timeout = min(timeout, COMMAND_S_MAX) if once else timeout
        body, headers = encode({} if args is None else args), {**self.headers, **(once or {})}
        attempt_s, pause_s = min(max(timeout / 4, ATTEMPT_S_MIN), ATTEMPT_S_MAX), 0.02
        elapsed, unknown, reasons = stopwatch(), False, {}
        first = number = self.current
        timeout += wait
        while left >= min(0.05, timeout / 10):  # a shorter attempt's outcome could only be unknown
            node, seconds, took = self.nodes[number], min(attempt_s, left), stopwatch()
            target = f"{path}?timeout={max(seconds * NODE_SHARE, 0.001):.3f}{parameters}"
            try:
                return node.post(target, body, headers, seconds + wait)
            except MoonclaveError as error:
                kind, reasons[node.url] = (error.status, error.code), error.message
                if kind in MAYBE_EXECUTED:
                    unknown = True
                elif kind not in NOT_EXECUTED:
                    if unknown and once and not is_outcome(error):
                        break
                    raise
            if took() >= seconds * NODE_SHARE:
                attempt_s *= 2  # for requests that are slow on every node
            number = self.current = (number + 1) % len(self.nodes)
            if number == first:
                time.sleep(max(min(pause_s * random.uniform(0.5, 1), timeout - elapsed()), 0))
                pause_s = min(pause_s * 2, 0.5)
            left = timeout - elapsed()
        why = "; ".join(f"{url}: {reason}" for url, reason in reasons.items())
        if not unknown:
            raise error_of("unavailable", f"no node has accepted the request in time ({why})")
        if not once:
            raise error_of("timeout", f"no node has responded in time ({why})")
        message = f"the command may or may not have been applied ({why})"
        raise error_of("timeout", message, outcome_unknown=True, key=once.get("idempotency-key"))

    def command(
        self, name: str, args: Any, timeout: float | None = None, key: str | None = None
    ) -> Any:
        once = {"idempotency-key": uuid.uuid4().hex if key is None else key}
        return self.ask(path_of("command", name), args, timeout, once=once)

    def poll(self, name: str, args: Any, tag: str, left: Callable[[], float]) -> dict[str, Any]:
        """Returns the next response to a long poll. Retries while left() seconds remain."""
        while True:
            wait = min(max(left(), 0), POLL_S) if tag else 0
            parameters = f"&wait={math.ceil(wait * 1000)}ms&after={tag}"
            try:
                return self.ask(path_of("query", name), args, parameters=parameters, wait=wait)
            except MoonclaveError as error:
                if error.status or left() <= 0:
                    raise
                self.log(f"moonclave: still trying to follow {name}: {error}")

    def close(self) -> None:
        for node in self.nodes:
            while connection := node.take_idle():
                connection.close()
