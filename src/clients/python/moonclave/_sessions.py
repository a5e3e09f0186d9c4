"""Gives each command a sequence number in a session, or else a random key.

The cluster keeps a key and its reply for minutes, but only the replies of a session's last request.
A session serves one command, or one gathered request, at a time. If an outcome stays unknown, the
session is abandoned, so that no later command displaces the reply that a retry may still ask for.
"""
from __future__ import annotations

import os
import time
import uuid
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ._clock import stopwatch
from ._errors import MoonclaveError
from ._request import Request

KEYS_PER_SESSION = 32  # after so many random keys, a client opens one more session
FAILED_S, REJECTED_S = 1, 60  # the pauses after an attempt to open a session
IDLE_S_MAX = 60
WINDOW_MAX = 128  # the most calls in one gathered request


def new_key() -> str:
    return uuid.uuid4().hex


class Session:
    def __init__(self, reply: dict[str, Any], owner: object):
        self.id, self.window = str(reply["session"]), int(reply["window"])
        self.idle_s_max = min(reply["timeout_ms"] / 2000, IDLE_S_MAX)
        self.owner, self.pid, self.idle_s = owner, os.getpid(), stopwatch()
        self.sequence = 0

    def can_serve(self, owner: object) -> bool:
        return self.pid == os.getpid() and self.owner == owner and self.idle_s() < self.idle_s_max


class Sessions:
    """Threads share this without a mutex. The operations of a deque are thread-safe, and a race for
    the other fields at worst opens a session earlier or later."""

    def __init__(self) -> None:
        self.idle: deque[Session] = deque()
        self.window, self.keys, self.open_at = WINDOW_MAX, 0, 0.0

    def take(self, owner: object) -> Session | None:
        with suppress(IndexError):
            while True:
                session = self.idle.pop()
                if session.can_serve(owner):
                    return session
        return None

    def number(self, commands: list[Request], owner: object) -> None:
        """Gives keys to the commands, which will be sent together."""
        session = self.take(owner)
        if not session:
            self.keys += len(commands)
            for command in commands:
                command.use_key(new_key())
            return
        # Skipping a window of numbers lets the cluster drop the replies of the previous request.
        session.sequence += session.window - 1
        for command in commands:
            session.sequence += 1
            command.use_session(session)

    def finish(self, commands: list[Request]) -> bool:
        """Frees the session of commands that have ended. Returns true if one more is needed."""
        session, is_answered = commands[0].session, any(one.is_settled for one in commands)
        if not session:
            is_due = self.keys >= KEYS_PER_SESSION and time.monotonic() >= self.open_at
            return is_answered and is_due
        for one in commands:
            error = one.error
            is_lost = error and (error.key == one.key or error.code == "idempotency_conflict")
            if is_lost or not one.session:
                return False
        if is_answered:  # Other commands have not renewed the session in the cluster.
            session.idle_s = stopwatch()
        self.idle.append(session)
        return False

    def open(self, owner: object, ask: Callable[[], Any]) -> None:
        """Adds the session that `ask` returns. No command depends on its success."""
        self.keys = 0
        try:
            session = Session(ask(), owner)
        except MoonclaveError as error:
            is_rejected = error.status and error.status < 500
            self.open_at = time.monotonic() + (REJECTED_S if is_rejected else FAILED_S)
        except (LookupError, TypeError, ValueError):  # The response is not that of a node.
            self.open_at = time.monotonic() + REJECTED_S
        else:
            self.window = min(session.window, WINDOW_MAX)
            self.idle.append(session)
