"""usage: caller.py NUMBER SIZE STOP_FILE URL...

Sends lists of SIZE calls, or lone calls if SIZE is 1, until STOP_FILE exists. Prints the history
that audit.lua describes.
"""
import itertools
import os
import random
import sys
import time
from typing import Any

import moonclave

number, size, stop_file, *addresses = sys.argv[1:]
client = moonclave.connect(addresses)
stranger = moonclave.connect(addresses)  # settles half of the outcomes, as another process would
ids = itertools.count(10 + int(number), 10)


def now() -> int:
    return time.monotonic_ns() // 1000


def attempt(method: Any, *arguments: Any, **options: Any) -> Any:
    """Returns the result of a call, or its error."""
    try:
        return method(*arguments, **options)
    except moonclave.MoonclaveError as error:
        return error


def send(calls: list[tuple[str, str, dict[str, int]]], timeout: float | None) -> list[Any]:
    if len(calls) == 1:
        kind, name, args = calls[0]
        return [attempt(getattr(client, kind), name, args, timeout=timeout)]
    results = attempt(client.gather, calls, timeout=timeout)
    if not isinstance(results, moonclave.GatherError):
        return list(results)
    return [results.errors.get(i) or results.results[i] for i in range(len(calls))]


def outcome_of(result: Any) -> tuple[str, str | None]:
    if not isinstance(result, moonclave.MoonclaveError):
        return "result", result
    if result.outcome_unknown:
        return "forgotten" if result.code == "sequence_too_old" else "unknown", result.key
    return "error", result.code


while not os.path.exists(stop_file):
    kinds = random.choices([("command", "add"), ("query", "read")], [4, 1], k=int(size))
    calls = [(kind, name, {"id": next(ids)}) for kind, name in kinds]
    invoked = now()
    results = send(calls, random.choices([None, 0.3, random.uniform(0.001, 0.1)], [96, 2, 2])[0])
    returned = now()

    for (_, name, args), result in zip(calls, results):
        (outcome, detail), retries = outcome_of(result), 0
        while outcome == "unknown" and retries < 8:
            sender = random.choice([client, stranger])
            again = outcome_of(attempt(sender.command, name, args, key=detail))
            retries += 1
            if again[0] != "error" or again[1] == "declined":
                outcome, detail = again
        print(name, args["id"], invoked, now() if retries else returned, retries, outcome, detail)
