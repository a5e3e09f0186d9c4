"""Does what reader.c does, with Python's JSON parser, but prints nothing in place of an error.

The rules that go beyond JSON are those in src/replicated/codecs/json.h.
"""
import base64
import decimal
import json
import math
import re
import struct
import sys

DEPTH_MAX = 128
STRING = re.compile(r'"(?:[^"\\]|\\.)*"', re.DOTALL)
# A key is no tag if its $ is escaped, but the parser does not show escapes. This noncharacter,
# which no generated text has, therefore stands for such a $ until the string is written.
ESCAPED_DOLLAR = "\ufdd0"


class Object(list):
    """The members of an object, as pairs of a key and a value."""


def require(condition):
    if not condition:
        raise ValueError


def mark_escaped_dollar(match):
    return re.sub(r'^"\\u0024', '"' + ESCAPED_DOLLAR, match[0])


def utf8(string):
    return string.replace(ESCAPED_DOLLAR, "$").encode()  # This rejects a lone surrogate.


def decode_base64(string):
    data = base64.b64decode(string, validate=True)
    require(base64.b64encode(data).decode() == string)
    return data


def is_utf8(data):
    return data.decode(errors="ignore").encode() == data


def shortest(number, forms):
    """Writes a number in the first of the forms, each a type byte and a format, that holds it."""
    for type_byte, form in forms:
        try:
            return bytes([type_byte]) + struct.pack(">" + form, number)
        except struct.error:
            pass
    raise OverflowError


def pack_integer(number):
    if -32 <= number < 128:
        return struct.pack("b", number)
    if number > 0:
        return shortest(number, zip(range(0xCC, 0xD0), "BHIQ"))
    return shortest(number, zip(range(0xD0, 0xD4), "bhiq"))


def pack_float(number):
    return b"\xcb" + struct.pack(">d", number)


def pack_string(data):
    if not is_utf8(data):
        return shortest(len(data), zip(range(0xC4, 0xC7), "BHI")) + data
    if len(data) < 32:
        return bytes([0xA0 + len(data)]) + data
    return shortest(len(data), zip(range(0xD9, 0xDC), "BHI")) + data


def pack_container(items, small_type, large_type):
    if len(items) < 16:
        return bytes([small_type + len(items)]) + b"".join(items)
    return shortest(len(items), [(large_type, "H")]) + b"".join(items)


class Reader:
    """Converts one text to canonical msgpack. `read` raises ValueError if the text is rejected."""

    def __init__(self, keeps_nulls, may_round):
        self.keeps_nulls, self.may_round, self.has_rounded = keeps_nulls, may_round, False

    def read(self, data):
        text = STRING.sub(mark_escaped_dollar, data.decode("utf-8-sig"))
        return self.pack(json.loads(text, object_pairs_hook=Object, parse_int=self.integer), 1)

    def integer(self, digits):
        if -(2**63) <= int(digits) < 2**63:
            return int(digits)
        self.has_rounded = True
        precision = len(digits.lstrip("-").rstrip("0")) - 1
        printed = f"{float(digits):.{precision}e}"
        require(self.may_round or decimal.Decimal(printed) == int(digits))
        return float(digits)

    def pack(self, value, depth):
        if value is None:
            return b"\xc0"
        if isinstance(value, bool):
            return b"\xc3" if value else b"\xc2"
        if isinstance(value, int):
            return pack_integer(value)
        if isinstance(value, float):
            require(math.isfinite(value))  # Python accepts NaN, Infinity and 1e999.
            return pack_float(value)
        if isinstance(value, str):
            return pack_string(utf8(value))
        require(depth <= DEPTH_MAX)
        if isinstance(value, Object):
            return self.pack_object(value, depth)
        return pack_container([self.pack(item, depth + 1) for item in value], 0x90, 0xDC)

    def pack_object(self, members, depth):
        if len(members) == 1 and isinstance(members[0][1], str):
            tag, text = members[0]
            if tag == "$bytes":
                return pack_string(decode_base64(text))
            if tag == "$float":
                require(text in ("inf", "-inf", "nan"))
                require(text != "nan" or self.keeps_nulls)  # json_to_value rejects NaN.
                return pack_float(float(text))
        by_key = {utf8(key): value for key, value in members}
        require(len(by_key) == len(members) and not any(b"\0" in key for key in by_key))
        items = [
            pack_string(key) + self.pack(by_key[key], depth + 1)
            for key in sorted(by_key)
            if self.keeps_nulls or by_key[key] is not None
        ]
        return pack_container(items, 0x80, 0xDE)


def result_of(reader, data):
    try:
        return "=" + reader.read(data).hex()
    except ValueError:
        return ""


while head := sys.stdin.buffer.read(4):
    data = sys.stdin.buffer.read(struct.unpack("I", head)[0])
    importer = Reader(keeps_nulls=True, may_round=True)
    readers = [
        Reader(keeps_nulls=False, may_round=False),
        Reader(keeps_nulls=True, may_round=False),
        importer,
    ]
    results = [result_of(reader, data) for reader in readers]
    print(*results, "rounded" if results[-1] and importer.has_rounded else "", sep="\t")
