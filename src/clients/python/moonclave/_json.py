"""The JSON of the HTTP interface. A value is passed on exactly, or an error is raised.

A node reads {"$bytes": BASE64}, {"$float": NAME} and the key "$bytes:BASE64" as tags. Data that
only looks like a tag has an escape for its $, in requests and in responses.
"""
from __future__ import annotations

import base64
import json
import math
import re
import uuid
from typing import Any

MARK = uuid.uuid4().hex  # The key of a tag passes the json module with this prefix.
LOOKS_LIKE_TAG = re.compile(r'"\$(?=bytes|float)')
BEFORE_TAG = re.compile(rb'\{"(?=\$(?:bytes|float)":"[^"\\]*"\})|[{,]"(?=\$bytes:[^"\\]*":)')
SCALARS = frozenset((str, int, float, bool, type(None)))
DIGITS_AS_ZEROS = bytes.maketrans(b"123456789", b"000000000")


class Tag(str):
    """The key of a tag that a node has sent. Unlike an equal str, it is sent back as a tag."""


def encode(value: Any) -> bytes:
    """Returns the JSON of a value. Raises TypeError or ValueError if that would change it."""
    text = dump(value, allow_nan=True)
    check_keys(value)
    # A search for one character is many times faster than one for a word, so it comes first.
    if (
        ("$" in text and LOOKS_LIKE_TAG.search(text))
        or ("I" in text and "Infinity" in text)
        or ("N" in text and "NaN" in text)
    ):
        text = LOOKS_LIKE_TAG.sub(r'"\\u0024', dump(with_marks(value), allow_nan=False))
    data = text.replace(MARK, "").encode()
    if b"0" * 19 in data.translate(DIGITS_AS_ZEROS):  # A pattern would take longer than `dump`.
        json.loads(data, parse_int=check_integer)
    return data


def parse(text: bytes) -> Any:
    """Returns the value of JSON from a node or from `encode`. Raises ValueError for other text."""
    if b"$" not in text or b'"$' not in text:  # The first search is the faster one.
        return json.loads(text)
    return json.loads(BEFORE_TAG.sub(rb"\g<0>" + MARK.encode(), text), object_pairs_hook=with_tags)


def dump(value: Any, allow_nan: bool) -> str:
    return json.dumps(
        value, ensure_ascii=False, allow_nan=allow_nan, separators=(",", ":"), default=encode_bytes
    )


def encode_bytes(value: Any) -> dict[str, str]:
    if not isinstance(value, (bytes, bytearray, memoryview)):
        raise TypeError(f"JSON has no {type(value).__name__}: send a dict, a list, a str or bytes")
    return {MARK + "$bytes": base64.b64encode(bytes(value)).decode()}


def with_marks(value: Any) -> Any:
    if isinstance(value, float) and math.isinf(value):
        return {MARK + "$float": "inf" if value > 0 else "-inf"}
    if isinstance(value, dict):
        return {
            MARK + key if isinstance(key, Tag) else key: with_marks(item)
            for key, item in value.items()
        }
    return [with_marks(item) for item in value] if isinstance(value, (list, tuple)) else value


def with_tags(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    return {Tag(key[len(MARK) :]) if key.startswith(MARK) else key: item for key, item in pairs}


def check_integer(digits: str) -> None:
    if not -(2**63) <= int(digits) < 2**63:
        raise ValueError(f"{digits} does not fit in 64 bits: send it as a string")


def check_keys(value: Any) -> None:
    """Rejects the keys that json.dumps turns into strings, such as 7 and None."""
    if isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(key, str):
                raise TypeError(f"JSON cannot carry the key {key!r}: use keys that are strings")
            if type(item) not in SCALARS:  # This saves a call for most items.
                check_keys(item)
    elif isinstance(value, (list, tuple)):
        for item in value:
            if type(item) not in SCALARS:
                check_keys(item)
