"""Live queries and feeds, both made of long polls."""
from __future__ import annotations

import math
import re
from typing import Any, Iterator

from ._clock import stopwatch
from ._transport import MoonclaveError, Transport, error_of

PAGE_ROWS = 500


def checked(response: dict[str, Any]) -> dict[str, Any]:
    """Returns the response to a long poll, or raises the query's own error."""
    if "error" in response:
        raise MoonclaveError({"status": 409, **response["error"]})
    return response


class Live(Iterator[Any]):
    """Unlike a generator, this iterator can continue after it has raised a query's rejection."""

    def __init__(self, transport: Transport, name: str, args: Any, timeout: float):
        self._transport, self._name, self._args = transport, name, args
        self._timeout, self._tag = timeout, ""

    def __next__(self) -> Any:
        waited = stopwatch()
        while True:
            response = self._transport.poll(
                self._name, self._args, self._tag, lambda: self._timeout - waited()
            )
            self._tag = response["tag"]
            if response["changed"]:
                return checked(response)["result"]
            if waited() >= self._timeout:
                raise StopIteration


def feed(
    transport: Transport, name: str, args: dict[str, Any], cursor: str, timeout: float
) -> Iterator[tuple[dict[str, Any], str]]:
    """A cursor has the cluster's epoch, which changes with each restore, and a row's position."""
    if not re.fullmatch(r"\d+-\d+-\d+", cursor):
        raise ValueError(f"{cursor!r} is not the cursor of a feed")
    epoch, index, number = map(int, cursor.split("-"))
    tag, limit, waited = "", PAGE_ROWS, stopwatch()
    while not tag or waited() < timeout:
        request = {**args, "index": index, "number": number}
        if limit < PAGE_ROWS:
            request["limit"] = limit
        try:
            page = checked(transport.poll(name, request, tag, lambda: timeout - waited()))
        except MoonclaveError as error:
            if error.code != "too_large" or limit == 1:
                raise
            tag, limit = "", math.ceil(limit / 4)
            continue
        previous, epoch, tag = epoch, page.get("epoch", 0), page["tag"]
        if index > 0 and (epoch != previous or page["index"] < index):
            raise error_of(
                "cursor_invalid",
                "the cluster's data was restored or replaced after this cursor: "
                "read the feed from its start",
                cursor=f"{epoch}-{min(index, epoch)}-{number}",
            )
        rows = page.get("result", [])
        for row in rows if isinstance(rows, list) else [None]:
            has_position = isinstance(row, dict) and "_index" in row and "_number" in row
            if not has_position or (row["_index"], row["_number"]) <= (index, number):
                raise error_of("bad_feed", f"{name} is not a feed: declare it with fsm.feed")
            index, number = row.pop("_index"), row.pop("_number")
            yield row, f"{epoch}-{index}-{number}"
        if rows:
            tag, limit, waited = "", min(limit * 2, PAGE_ROWS), stopwatch()
