"""Live queries and feeds, both made of long polls."""
from __future__ import annotations

import math
import re
import threading
from collections import deque
from typing import Any, AsyncIterator, Callable, Iterator, TypeVar

from ._cancel import to_thread
from ._clock import stopwatch
from ._errors import MoonclaveError, error_of
from ._transport import Transport

Item = TypeVar("Item")

PAGE_ROWS = 500


def checked(response: dict[str, Any]) -> dict[str, Any]:
    """Returns the response to a long poll, or raises the query's own error."""
    if "error" in response:
        raise MoonclaveError({"status": 409, **response["error"]})
    return response


class Updates(Iterator[Item], AsyncIterator[Item]):
    """An iterator for `for` and `async for`. It can continue after an error or a cancellation."""

    def __init__(self, transport: Transport, name: str, args: Any, timeout: float):
        self._transport, self._name, self._args = transport, name, args
        self._timeout, self._tag = timeout, ""
        self._received: deque[dict[str, Any]] = deque()  # each has a "result" or an "error"
        self._mutex = threading.Lock()  # The thread of a cancelled wait may still be running.

    def __next__(self) -> Item:
        if not self._wait():
            raise StopIteration
        return checked(self._received.popleft())["result"]

    async def __anext__(self) -> Item:
        if not self._received and not await to_thread(self._wait):
            raise StopAsyncIteration
        return checked(self._received.popleft())["result"]

    def _wait(self) -> bool:
        waited = stopwatch()
        with self._mutex:
            while not self._received:
                self._poll(lambda: self._timeout - waited())
                if self._tag and waited() >= self._timeout:
                    break
        return bool(self._received)

    def _poll(self, left: Callable[[], float]) -> None:
        response = self._transport.poll(self._name, self._args, self._tag, left)
        self._tag = response["tag"]
        if response["changed"]:
            self._received.append(response)


class Feed(Updates[tuple[dict[str, Any], str]]):
    """A cursor has the cluster's id, its epoch (new after a restore), and a row's position.

    A feed with deletions adds the index at which the reading has begun, for as long as its rows are
    not newer than that.
    """

    def __init__(self, transport: Transport, name: str, args: Any, timeout: float, cursor: str):
        super().__init__(transport, name, args, timeout)
        parts = re.fullmatch(r"([0-9a-f]+-\d+-\d+-\d+)(?:-(\d+))?", cursor)
        if not parts:
            raise ValueError(f"{cursor!r} is not the cursor of a feed")
        self._cursor, self._limit = parts[1], PAGE_ROWS
        # No row up to this index was waiting, so rows that have expired up to there were not
        # missed. It is sent only when needed, because readers with equal arguments share one query.
        self._checked = self._sent_checked = int(parts[2] or 0)

    def _poll(self, left: Callable[[], float]) -> None:
        previous, *position = self._cursor.rsplit("-", 2)
        index, number = map(int, position)
        # The epoch is compared below, together with the cluster's id.
        request = {**self._args, "epoch": -1, "index": index, "number": number}
        if self._sent_checked:
            request["checked"] = self._sent_checked
        if self._limit < PAGE_ROWS:
            request["limit"] = self._limit
        tag, self._tag = self._tag, ""
        try:
            page = checked(self._transport.poll(self._name, request, tag, left))
        except MoonclaveError as error:
            if error.code == "cursor_expired" and self._sent_checked != self._checked:
                self._sent_checked = self._checked
                return
            if error.code != "too_large" or self._limit == 1:
                raise
            self._limit = math.ceil(self._limit / 4)
            return
        epoch, rows = page.get("epoch", 0), page.get("result", [])
        origin = f"{page['cluster']}-{epoch}"
        if index > 0 and (origin != previous or page["index"] < index):
            raise error_of(
                "cursor_invalid",
                "the cluster's data was restored or replaced after this cursor: "
                "read the feed from its start",
                cursor=f"{origin}-{min(index, epoch)}-{number}",
            )
        self._checked = 0 if rows else page["index"]
        if rows or origin != previous:
            self._cursor, self._sent_checked = f"{origin}-{index}-{number}", self._checked
        for row in rows if isinstance(rows, list) else [None]:
            has_position = isinstance(row, dict) and "_index" in row and "_number" in row
            if not has_position or (row["_index"], row["_number"]) <= (index, number):
                raise error_of("bad_feed", f"{self._name} is not a feed: declare it with fsm.feed")
            row.pop("_epoch", None)
            index, number = row.pop("_index"), row.pop("_number")
            self._cursor = f"{origin}-{index}-{number}"
            begun = row.pop("_checked", 0)
            self._checked = self._sent_checked = begun if begun >= index else 0
            cursor = f"{self._cursor}-{begun}" if self._checked else self._cursor
            self._received.append({"result": (row, cursor)})
        if rows:
            self._limit = min(self._limit * 2, PAGE_ROWS)
        else:
            self._tag = page["tag"]
