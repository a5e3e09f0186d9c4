"""Runs the actions of workflows and queues.

A worker has one command `work` in flight at a time, which reports outcomes, renews leases and takes
calls. It uses a session instead of idempotency keys, under which the cluster would keep the inputs
of all calls for minutes. One thread sends these commands, one waits for new calls, each action has
its own, and the caller of run() watches the time limits. One condition guards their shared state.
"""
from __future__ import annotations

import http.client
import inspect
import math
import threading
from dataclasses import dataclass
from typing import Any, Callable, Mapping

from ._clock import RENEW_SHARE, TRUST_SHARE, Stopwatch, stopwatch
from ._errors import MoonclaveError
from ._follow import checked
from ._json import encode, parse
from ._request import path_of
from ._transport import Transport, is_outcome

TICK_S = 0.05  # how often the worker looks at its leases and timeouts
ABANDON_S = 5  # how long the worker waits for an action that it has cancelled
VALUE_BYTES_MAX, BATCH_BYTES = 256 << 10, 512 << 10
FATAL = {"unauthorized", "forbidden", "no_such_command", "bad_response"}
UNACCEPTABLE = {"bad_request", "too_large", "command_failed"}  # one answer may cause these
SEND_APART = {"state_full", "disk_full", "index_not_ready", "importing"}
FILE_ERRORS = (
    FileExistsError, FileNotFoundError, IsADirectoryError, NotADirectoryError, PermissionError
)
RELEASE = {"release": True}
INTERRUPTED = {"failure": "the attempt was interrupted, and may have had its effect"}


class Rejection(Exception):
    """An action raises this to end its call with an error. Other exceptions are retried."""

    def __init__(self, code: str, **fields: Any):
        super().__init__(code)
        self.fields = {**fields, "code": str(code)}


class Call:
    """One attempt to run an action. `id` names the workflow or job, and `attempt` counts from 1.

    `key` is the same in all attempts. Pass it to other services as an idempotency key.
    """

    def __init__(self, fields: dict[str, Any], age: Stopwatch):
        self.key: str = fields["key"]
        self.id: str | int = fields["id"]
        self.action: str = fields["action"]
        self.attempt: int = fields["attempt"]
        self.failures: int = fields["failures"]
        self._token: int = fields["token"]
        self._fields, self._age, self._elapsed = fields, age, stopwatch()
        self._cancelled: Stopwatch | None = None
        # The answer if a cancelled action has no outcome. A release would repeat an only attempt.
        self._verdict: dict[str, Any] = INTERRUPTED if fields.get("once") else RELEASE
        self._is_told = False  # The action has seen its cancellation, and may have stopped halfway.
        self._renewal: dict[str, Any] = {"renew": True}

    def cancelled(self) -> bool:
        """Returns true if the action should stop. Its outcome is then ignored."""
        self._is_told = self._cancelled is not None
        return self._is_told

    def _cancel(self, verdict: dict[str, Any] | None = None) -> None:
        if not self._cancelled:
            self._verdict, self._cancelled = verdict or self._verdict, stopwatch()

    def _lease_used(self) -> float:
        return self._age() * 1000 / self._fields["lease_ms"]

    def _must_stop(self) -> bool:
        # When a lease ends, another worker may take its place under the action's concurrency
        # limit. Without such a limit the attempt continues, because a late result still counts.
        return "limited" in self._fields and self._lease_used() >= TRUST_SHARE


@dataclass
class Posted:
    """An outcome that the cluster has not yet accepted."""

    call: Call
    answer: dict[str, Any]
    size: int
    is_replaced: bool = False


def status_of(error: BaseException) -> int:
    """Returns the status by which the cluster tells a temporary error from a bug."""
    if isinstance(error, MoonclaveError):  # Its 409 is a rejection that the action has wrapped.
        return 500 if error.status == 409 else error.status or 503
    response = getattr(error, "response", None)
    for status in getattr(error, "status", None), getattr(response, "status_code", None):
        if isinstance(status, int) and 100 <= status < 600:
            return status
    if isinstance(error, (OSError, http.client.HTTPException)):
        return 500 if isinstance(error, FILE_ERRORS) else 503
    return status_of(error.__cause__) if error.__cause__ else 500


def failure_of(error: BaseException) -> dict[str, Any]:
    try:
        text = str(error).encode(errors="replace").decode()  # File names may have surrogates.
        fields = error.fields if isinstance(error, MoonclaveError) else {}
        ms = getattr(error, "retry_after_ms", fields.get("retry_after_ms"))
        status = status_of(error)
    except Exception:
        text, ms, status = "the action's error cannot be converted to text", 0, 500
    ms = math.ceil(min(ms, 3600000)) if isinstance(ms, (int, float)) and ms > 0 else 0
    failure = f"{type(error).__name__}: {text}"[:1000]
    return {"failure": failure, "status": status, "retry_after_ms": ms}


def rejection_of(error: BaseException) -> dict[str, Any] | None:
    """Returns the answer for the rejection of a command or query, and None for other errors."""
    if not isinstance(error, MoonclaveError) or not is_outcome(error) or error.status == 500:
        return None
    return {"error": {**error.fields, "from_cluster": True}, "request": error._request}


def unsendable(answer: dict[str, Any], reason: object) -> dict[str, Any]:
    """An action that has returned or rejected its call must not run again."""
    final = "result" in answer or "error" in answer or answer.get("final", False)
    return {"failure": f"the result cannot be sent: {reason}", "final": final}


class Worker:
    """A worker that Client.worker has created."""

    def __init__(
        self, transport: Transport, actions: Mapping[str, Callable[[Any, Call], Any]],
        module: str, concurrency: int, lease: float | None, grace: float,
    ):
        if not actions or any(
            not callable(one) or inspect.iscoroutinefunction(one) for one in actions.values()
        ):
            raise TypeError("a worker needs a function for each action, and none may be async")
        if not 1 <= concurrency <= 500:
            raise ValueError("concurrency must be from 1 to 500")
        self._transport, self._actions, self._module = transport, dict(actions), module
        self._concurrency, self._lease, self._grace = concurrency, lease, grace
        self._changed, self._ended = threading.Condition(), threading.Event()
        self._running: set[Call] = set()
        self._posted: list[Posted] = []
        self._suspects = 0  # so many answers are sent singly, because their batch was rejected
        self._has_news = True  # a call may be ready
        self._session, self._sequence, self._has_run = "", 0, False
        self._stopped: Stopwatch | None = None
        self._error: Exception | None = None

    def run(self) -> None:
        """Runs actions until the worker has stopped. Raises an error that no retry can fix."""
        if self._has_run:
            raise RuntimeError("a worker runs only once: create another one")
        self._has_run = True
        for body in self._serve, self._watch:
            threading.Thread(target=self._end_after, args=(body,), daemon=True).start()
        try:
            while not self._ended.wait(TICK_S):
                self._transport.raise_if_ended()
                with self._changed:
                    self._supervise()
        finally:
            self._ended.set()
            with self._changed:
                for call in self._running:
                    call._cancel()
        if self._error:
            raise self._error

    def stop(self) -> None:
        """Takes no more calls, and returns at once. Any thread or signal handler may call it."""
        self._stopped = self._stopped or stopwatch()

    def _log(self, message: str) -> None:
        self._transport.log("moonclave: " + message)

    def _end_after(self, body: Callable[[], None]) -> None:
        try:
            body()
        except Exception as error:
            if not self._ended.is_set():
                self._error = error
        self._ended.set()

    def _watch(self) -> None:
        def left() -> float:
            return 0 if self._ended.is_set() else math.inf

        args, tag = {"actions": list(self._actions)}, ""
        while left():
            ready = checked(self._transport.poll(self._module + ".ready", args, tag, left))
            tag = ready["tag"]
            if ready.get("result"):
                with self._changed:
                    self._has_news = True
                    self._changed.notify()

    def _supervise(self) -> None:
        overtime = self._stopped() - self._grace if self._stopped else -1
        if overtime > 2 * ABANDON_S:
            self._log(f"the worker has stopped with {len(self._posted)} outcomes unreported")
            self._ended.set()
        for call in list(self._running):
            limit = call._fields["timeout_ms"]
            if call._cancelled and call._cancelled() > ABANDON_S:
                self._log(f"{call.action} for {call.id} ignores its cancellation, and is abandoned")
                self._finish(call, call._verdict)
            elif call._elapsed() * 1000 >= limit:
                call._cancel({"failure": f"the attempt took longer than its timeout_ms of {limit}"})
            elif overtime >= 0 or call._must_stop():
                call._cancel()

    def _perform(self, call: Call) -> None:
        if self._stopped or self._ended.is_set() or call._must_stop():
            return self._finish(call, RELEASE)
        try:
            answer = {"result": self._actions[call.action](call._fields.get("input"), call)}
        except Rejection as rejection:
            answer = {"error": rejection.fields}
        except BaseException as error:  # sys.exit() would end only this thread, and silently.
            answer = call._verdict if call._cancelled else rejection_of(error) or failure_of(error)
        self._finish(call, call._verdict if call._is_told else answer)

    def _finish(self, call: Call, answer: dict[str, Any]) -> None:
        try:
            text = encode(answer)
            if len(text) > VALUE_BYTES_MAX:
                raise ValueError(f"it has {len(text)} bytes, and {VALUE_BYTES_MAX} are allowed")
        except Exception as error:
            return self._finish(call, unsendable(answer, error))
        with self._changed:
            if call not in self._running:
                return
            self._running.remove(call)
            self._posted.append(Posted(call, parse(text), len(text)))
            self._changed.notify()
        if "failure" in answer:
            self._log(f"{call.action} for {call.id} failed: {answer['failure']}")

    def _serve(self) -> None:
        while not self._ended.is_set():
            with self._changed:
                if self._stopped and not self._running and not self._posted:
                    return
                size, oldest = 0, self._posted[:1] if self._suspects > 0 else self._posted
                batch = [one for one in oldest if (size := size + one.size) <= BATCH_BYTES]
                due = [
                    call for call in self._running
                    if not call._cancelled and call._lease_used() >= RENEW_SHARE
                ]
                busy = len(self._running) + len(self._posted) - len(batch)
                take = 0 if self._stopped else self._concurrency - busy
                if not (batch or due or take and self._has_news):
                    self._changed.wait(TICK_S)
                    continue
                self._has_news = False
            try:
                self._exchange(batch, due, take)
            except MoonclaveError as error:
                self._recover(error, batch, due)

    def _exchange(self, batch: list[Posted], due: list[Call], take: int) -> None:
        pairs = [(one.call, one.answer) for one in batch] + [(one, one._renewal) for one in due]
        args: dict[str, Any] = {
            "answers": [{**one, "key": call.key, "token": call._token} for call, one in pairs],
            "actions": list(self._actions) if take else [],
            "take": take,
            "careful": self._suspects > 0 or not take,
        }
        if self._lease:
            args["lease_ms"] = math.ceil(self._lease * 1000)
        age = stopwatch()
        reply = self._send(args)
        rejected = {(one["key"], one["token"]): one for one in reply["rejected"]}
        with self._changed:
            sent = {one.call for one in batch}
            self._posted = [one for one in self._posted if one.call not in sent]
            self._suspects -= len(batch)
            self._has_news |= reply["more"]
            for call in due:
                call._age = age
                if rejected.pop((call.key, call._token), None):
                    call._cancel()
            for fields in reply["calls"]:
                call = Call(fields, age)
                self._running.add(call)
                threading.Thread(target=self._perform, args=(call,), daemon=True).start()
        for one in rejected.values():
            self._log(f"the outcome of the call {one['key']} was rejected: {one['message']}")

    def _is_accepted(self, batch: list[Posted], due: list[Call]) -> bool:
        try:
            self._exchange(batch, due, 0)
        except MoonclaveError as error:
            if not error.status:
                raise
            return False
        return True

    def _send_apart(self, due: list[Call]) -> None:
        """A full cluster accepts small commands that take no calls. An outcome that still does not
        fit keeps its lease, so that its action does not run again."""
        for call in due:
            self._is_accepted([], [call])
        for one in list(self._posted):
            is_due = "waiting_for" not in one.call._renewal or one.call._lease_used() >= RENEW_SHARE
            if is_due and not self._is_accepted([one], []) and one.answer != RELEASE:
                one.call._renewal["waiting_for"] = "space"
                self._is_accepted([], [one.call])

    def _recover(self, error: MoonclaveError, batch: list[Posted], due: list[Call]) -> None:
        """An answer that the cluster cannot accept becomes a failure, or else is dropped."""
        if not error.status or error.code in FATAL or error.code == "bad_request" and not batch:
            raise error
        self._has_news = True
        if error.code in ("session_expired", "sequence_too_old"):
            self._session = ""
            return
        self._log(f"{self._module}.work failed: {error}")
        if error.code in SEND_APART:
            self._send_apart(due)
        if not batch or error.code not in UNACCEPTABLE:
            self._ended.wait(min(1, (self._lease or math.inf) * RENEW_SHARE))
        elif self._suspects <= 0:
            self._suspects = len(batch)
        elif batch[0].is_replaced:
            with self._changed:
                del self._posted[0]
        else:
            batch[0].answer = unsendable(batch[0].answer, error.message)
            batch[0].is_replaced = True

    def _send(self, args: dict[str, Any]) -> Any:
        """Repeats one command until it has an outcome. In a session, that is always safe."""
        ask, longest = self._transport.ask, self._transport.timeout
        with self._changed:  # A node that is stuck must be left before the shortest lease ends.
            calls = [*self._running, *(one.call for one in self._posted)]
        leases = [call._fields["lease_ms"] / 1000 for call in calls]
        timeout = min(longest, self._lease or math.inf, *leases)
        self._sequence += 1
        once = {"moonclave-sequence": str(self._sequence)}
        while True:
            try:
                self._session = self._session or str(ask("/v1/sessions", {}, timeout)["session"])
                once["moonclave-session"] = self._session
                return ask(path_of("command", self._module + ".work"), args, timeout, once=once)
            except MoonclaveError as error:
                self._transport.raise_if_ended()
                if error.status or self._ended.is_set():
                    raise
                self._log(f"still trying to send {self._module}.work: {error}")
                timeout = min(timeout * 2, longest)
