# Python's redis, in the manner of harness.js: python3 python.py PORT
import itertools
import signal
import sys

import redis


class Unbroken(redis.Connection):
    """Makes a broken connection an error, which the library would otherwise mend in silence."""

    opened = False

    def on_connect(self):
        assert not self.opened, "the connection broke"
        self.opened = True
        super().on_connect()


pool = redis.ConnectionPool(Unbroken, host="127.0.0.1", port=int(sys.argv[1]), db=3, decode_responses=True)
client = redis.Redis(connection_pool=pool)
double = client.register_script("return redis.call('INCRBY', KEYS[1], ARGV[1] * 2)")
subscriber = client.pubsub()
subscriber.subscribe("news")
messages = subscriber.listen()
assert next(messages)["type"] == "subscribe"


def watched(number):
    tries = []

    def add(pipeline):
        tries.append(int(pipeline.get("watched") or 0))
        if len(tries) == 1:
            client.incr("watched")
        pipeline.multi()
        pipeline.set("watched", tries[-1] + 1)

    assert client.transaction(add, "watched") == [True]
    assert tries == [2 * number - 2, 2 * number - 1], tries


def play(number):
    assert client.incr("counter") == number
    assert double(keys=["total"], args=[2]) == 4 * number
    watched(number)
    pipeline = client.pipeline(transaction=False).zincrby("scores", 0.5, "a").hset("hash", "a", number).hgetall("hash")
    assert pipeline.execute() == [number / 2, int(number == 1), {"a": str(number)}]
    assert client.publish("news", number) == 1
    assert next(messages)["data"] == str(number)
    with client.lock("lock", timeout=600):
        assert not client.lock("lock").acquire(blocking=False)
    assert sorted(client.scan_iter(count=2)) == ["counter", "hash", "scores", "total", "watched"]


signals = []
signal.signal(signal.SIGTERM, lambda *_: signals.append(1))
print("working", flush=True)
for number in itertools.count(1):
    last = bool(signals)
    play(number)
    if last:
        break
print("passed")
