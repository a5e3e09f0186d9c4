"""The nodes that a client knows: their addresses, their connections, and their readiness."""
from __future__ import annotations

import http.client
import io
import os
import selectors
import socket
import ssl
import time
from collections import deque
from contextlib import suppress
from typing import Any, Callable
from urllib.parse import urlsplit

from ._clock import WATCH_S, stopwatch
from ._errors import MoonclaveError, error_of

CHECK_S = 0.5  # the time limit of a readiness check, and the least time between two of them
IDLE_S, IDLE_MAX = 30, 256  # limits of the idle connections to each node
PIECE_BYTES = 65536
# Unlike the default selector, these need no descriptor of their own. Windows has only the second.
Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)

# A waiting request calls such a function every WATCH_S with the seconds that it has left. The
# function ends the request by returning the reason.
Watch = Callable[[float], "str | None"]


class Wire(io.RawIOBase):
    """The socket of one request as http.client sees it. Closing it leaves the real socket open."""

    def __init__(self, seconds: float, watch: Watch):
        elapsed = stopwatch()
        self.left, self.watch = lambda: seconds - elapsed(), watch
        self.socket: Any = None
        self.unsent: list[bytes] = []

    def wait_for(self, operation: Callable[..., Any], *args: Any) -> Any:
        while True:
            seconds = max(min(self.left(), WATCH_S), 0.001)
            if seconds != self.socket.gettimeout():  # This system call is rarely needed.
                self.socket.settimeout(seconds)
            try:
                return operation(*args)
            except socket.timeout:
                pass
            if why := "timed out" if self.left() <= 0 else self.watch(self.left()):
                raise OSError(why)

    def connect(self, node: Node) -> None:
        def finish() -> None:
            if not has_event(self.socket, selectors.EVENT_WRITE, self.socket.gettimeout()):
                raise socket.timeout

        family, address = node.address
        self.socket = socket.socket(family)
        self.socket.setblocking(False)
        with suppress(BlockingIOError):
            self.socket.connect(address)
        self.wait_for(finish)
        if code := self.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if node.tls:
            self.socket = node.tls.wrap_socket(
                self.socket, server_hostname=node.name, do_handshake_on_connect=False
            )
            self.wait_for(self.socket.do_handshake)

    def sendall(self, data: bytes) -> None:
        self.unsent.append(data)

    def send_request(self) -> None:
        """Sends the head and the body at once, where http.client would send two packets."""
        rest = memoryview(b"".join(self.unsent))
        while rest:
            rest = rest[self.wait_for(self.socket.send, rest) :]

    def makefile(self, _: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self.wait_for(self.socket.recv_into, buffer)

    def close(self) -> None:
        pass


def has_event(connection: socket.socket, event: int, seconds: float) -> bool:
    with Selector() as selector:
        selector.register(connection, event)
        return bool(selector.select(seconds))


class Node:
    """One address of a URL's host. `nodes` is the list of all the client's nodes, which only grows.

    Threads share a node without a mutex. The operations of a deque are thread-safe, and a race for
    the other fields at worst repeats a check or lists an address twice.
    """

    def __init__(self, url: str, ca_file: str | None, nodes: list[Node]):
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"{url!r} must be a node's URL, like http://127.0.0.1:9091")
        self.url, self.ca_file, self.nodes = url, ca_file, nodes
        self.authority, self.prefix = parts.netloc, parts.path.rstrip("/")
        self.tls: ssl.SSLContext | None = None
        if parts.scheme == "https":  # Parsing certificates is slow, so the nodes share a context.
            shared = next((node.tls for node in nodes if node.tls), None)
            self.tls = shared or ssl.create_default_context(cafile=ca_file)
        self.name, self.port = parts.hostname, parts.port or (443 if self.tls else 80)
        self.address: Any = None  # the family and the address of a socket
        self.idle: deque[Any] = deque()
        self.check_at = self.gather_at = 0.0  # the earliest times for a check, and for gathering
        # If this node has failed its last check and another has passed: that node, and the time.
        self.substitute: tuple[Node, float] | None = None

    def __str__(self) -> str:
        host = self.address[1][0] if self.address else self.name
        return self.url if host == self.name else f"{self.url} at {host}"

    def others(self) -> list[Node]:
        """Returns the other nodes, in the order in which they are tried after this one."""
        position = self.nodes.index(self)
        return self.nodes[position + 1 :] + self.nodes[:position]

    def resolve(self) -> None:
        """Takes an address that no other node of the URL has, and adds nodes for the rest."""
        try:
            found = socket.getaddrinfo(self.name, self.port, type=socket.SOCK_STREAM)
        except OSError:
            if self.address:  # The known address may outlast an outage of the name server.
                return
            raise
        addresses = list(dict.fromkeys((one[0], one[4]) for one in found))
        taken = [node.address for node in self.others() if node.url == self.url]
        free = [address for address in addresses if address not in taken] or addresses
        if self.address not in free:
            self.address = free[0]
            self.close()
        while sum(node.url == self.url for node in self.nodes) < len(addresses):
            self.nodes.append(Node(self.url, self.ca_file, self.nodes))

    def take_idle(self) -> socket.socket | None:
        """Returns a connection that the node has not closed, and that no parent process shares."""
        while True:
            try:
                connection, pid, age = self.idle.pop()
            except IndexError:
                return None
            is_usable = pid == os.getpid() and age() < IDLE_S
            if is_usable and not has_event(connection, selectors.EVENT_READ, 0):
                return connection
            connection.close()

    def request(
        self, path: str, body: bytes | None, headers: dict[str, str], seconds: float, watch: Watch,
        pieces: list[bytes] | None = None,
    ) -> tuple[int, bytes]:
        """Sends a POST, or a GET if there is no body. Returns the response's status and body.

        Raises "unavailable" if the request was not sent, and "timeout" if it may have been. The
        list `pieces` then has the part of the body that has arrived.
        """
        wire, code = Wire(seconds, watch), "unavailable"
        try:
            wire.socket = self.take_idle()
            if not wire.socket:
                self.resolve()
                wire.connect(self)
            if wire.left() <= 0:
                raise OSError("connecting took too long")
            exchange: Any = http.client.HTTPConnection(self.authority)
            exchange.sock, code = wire, "timeout"
            exchange.request("POST" if body else "GET", self.prefix + path, body, headers)
            # A node may reject a large request before it has read all of it.
            with suppress(ConnectionError):
                wire.send_request()
            with exchange.getresponse() as response:
                while pieces is not None and (piece := response.read1(PIECE_BYTES)):
                    pieces.append(piece)
                text = b"".join([*(pieces or ()), response.read()])
            if exchange.sock and len(self.idle) < IDLE_MAX:
                connection, wire.socket = wire.socket, None
                self.idle.append((connection, os.getpid(), stopwatch()))
            return response.status, text
        except (OSError, http.client.HTTPException) as problem:
            self.close()  # If this connection has gone silent, the idle ones probably have too.
            raise error_of(code, f"no response: {problem}") from problem
        finally:
            if wire.socket:  # The next request could receive the late response to this one.
                wire.socket.close()

    def check(self, seconds: float, watch: Watch) -> None:
        """Updates `substitute` within so many seconds, unless another request has just done so."""
        began = time.monotonic()
        if began < self.check_at or not self.others():
            return
        self.check_at, ready = began + CHECK_S * len(self.nodes), self
        for node in self, *self.others():
            left = min(began + seconds - time.monotonic(), CHECK_S)
            if left <= 0 or watch(left):
                break
            with suppress(MoonclaveError):
                if node.request("/readyz", None, {}, left, watch)[0] < 500:
                    ready = node
                    break
        self.substitute = None if ready is self else (ready, time.monotonic())
        self.check_at = began + CHECK_S

    def substitute_since(self, moment: float) -> Node | None:
        found = self.substitute
        return found[0] if found and found[1] > moment else None

    def close(self) -> None:
        while connection := self.take_idle():
            connection.close()
