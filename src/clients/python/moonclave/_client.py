"""The public interface. Times are in seconds, and arguments and results are JSON values."""
from __future__ import annotations

import inspect
import logging
import math
import os
import uuid
from typing import Any, Callable, Iterable, Literal, Mapping, Sequence

from ._errors import MoonclaveError
from ._follow import Feed, Updates
from ._gather import Gathering
from ._lease import Lease
from ._lock import Lock
from ._nodes import Node
from ._request import path_of
from ._transport import Credentials, Transport
from ._worker import Call, Worker


def check_callback(name: str, callback: object) -> None:
    """Rejects a callback that could not run, which would otherwise show only after a failure."""
    if callback is not None and (not callable(callback) or inspect.iscoroutinefunction(callback)):
        raise TypeError(f"the option {name} must be a function, and not an async one")


def connect(
    addresses: str | Sequence[str], *, token: str | Callable[[bool], str | None] | None = None,
    timeout: float = 30, ca_file: str | None = None,
    log: Callable[[str], Any] = logging.getLogger("moonclave").warning,
) -> Client:
    """Creates a client for the nodes at these URLs. It connects at its first request.

    The default token is the variable MOONCLAVE_TOKEN. If `token` is a function, it is called with
    False before the first request, and with True after a node has rejected its last result.
    `timeout` covers a request with all its retries. `ca_file` replaces the certificates that the
    system trusts. `log` receives the problems that the client handles by itself, which otherwise
    go to the logger "moonclave". Proxy variables such as http_proxy are ignored.
    """
    check_callback("log", log)
    urls = [addresses] if isinstance(addresses, str) else addresses
    nodes: list[Node] = []
    for url in urls:
        nodes.append(Node(url, ca_file, nodes))
    if not nodes:
        raise ValueError("connect needs at least one address")
    token = os.getenv("MOONCLAVE_TOKEN") if token is None else token
    return Client(Transport(nodes, Credentials(token), timeout, log))


class Client:
    """A client, which any number of threads can share. Its methods raise MoonclaveError.

    Arguments are JSON values, and may also contain bytes, bytearray, memoryview and math.inf.
    """

    def __init__(self, transport: Transport):
        self._transport = transport

    def command(
        self, name: str, args: Any = None, *, key: str | None = None, timeout: float | None = None
    ) -> Any:
        """Applies a command once, also through failovers. By default, the client chooses a key."""
        return self._transport.command(name, args, timeout, key)

    def query(
        self, name: str, args: Any = None, *, timeout: float | None = None,
        consistency: Literal["linearizable", "lease", "stale"] = "linearizable",
    ) -> Any:
        """Runs a query. By default its result includes every command that has returned before."""
        parameters = "&consistency=" + consistency
        return self._transport.ask(path_of("query", name), args, timeout, parameters=parameters)

    def gather(self, calls: Iterable[Sequence[Any]], *, timeout: float | None = None) -> list[Any]:
        """Sends many commands and queries in few requests, and returns the list of their results.

        A call is ("command", name, args, {"key": key}) or ("query", name, args, {"consistency":
        "stale"}), and may end after the name or the arguments. Calls may be executed in any order.
        If any fail, the others are still executed, and GatherError has all results and errors.

        The list is sent in parts, and `timeout` applies to each part. Once a command, or a second
        query in a row, has run out of time, the unsent calls fail at once with "unavailable".
        """
        timeout = self._transport.checked_timeout(timeout)
        return Gathering(self._transport, list(calls), timeout).run()

    def live(self, name: str, args: Any = None, *, timeout: float = math.inf) -> Updates[Any]:
        """Yields a query's result, and then each new one, until none has come for `timeout`.

        If the query rejects, the iterator raises that error, and can be used again afterwards.
        """
        return Updates(self._transport, name, args, timeout)

    def feed(
        self, name: str, args: Mapping[str, Any] | None = None, *, cursor: str | None = None,
        timeout: float = math.inf,
    ) -> Updates[tuple[dict[str, Any], str]]:
        """Yields (row, cursor) for each row after `cursor`, until none has come for `timeout`.

        Raises "cursor_invalid" after a restore, and "cursor_expired" if unread rows or deletions
        have expired. If the feed reports deletions, those have a true "_deleted", and only the key.
        """
        return Feed(self._transport, name, dict(args or {}), timeout, cursor or "0-0-0-0")

    def lock(
        self, name: str, *, ttl: float = 10, wait: float = math.inf, owner: str = "client",
        module: str = "locks", on_lost: Callable[[MoonclaveError], Any] | None = None,
    ) -> Lock:
        """Waits for a lock, and renews its lease of `ttl` seconds until it is released or lost.

        Raises "held" after `wait`. `owner` is a label, which gets a random suffix so that no two
        programs share it. `on_lost` is called once, on another thread.
        """
        check_callback("on_lost", on_lost)
        owner = f"{owner}/{uuid.uuid4().hex}"
        args = {"name": name, "owner": owner, "ttl_ms": math.ceil(ttl * 1000)}
        return Lock(self._transport, module, args, wait, on_lost)

    def lease(
        self, *, ttl: float = 10, values: Mapping[str, Any] | None = None, module: str = "leases",
        on_lost: Callable[[MoonclaveError], Any] | None = None,
    ) -> Lease:
        """Takes a lease of `ttl` seconds, and renews it until it is released or lost.

        The named `values` begin and end with the lease. `on_lost` is called once, on another
        thread. It is not called merely because the cluster is unreachable.
        """
        check_callback("on_lost", on_lost)
        return Lease(self._transport, module, ttl, dict(values or {}), on_lost)

    def worker(
        self, actions: Mapping[str, Callable[[Any, Call], Any]], *, module: str = "flows",
        concurrency: int = 16, lease: float | None = None, grace: float = 10,
    ) -> Worker:
        """Creates a worker that runs actions[name](input, call). A queue's action is named "job".

        `lease` replaces the actions' lease_ms. After stop(), actions have `grace` to finish.
        Each call of an action runs on its own thread.
        """
        return Worker(self._transport, actions, module, concurrency, lease, grace)

    def close(self) -> None:
        """Ends all requests, waits and workers with "closed". Loses locks and leases."""
        self._transport.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
