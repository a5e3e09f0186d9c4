"""Prints the microseconds of processor time that one command takes. See ../clients.lua."""
import http.client
import importlib
import json
import sys
import time
import uuid

clients, sender, port, count = sys.argv[1:]
sys.dont_write_bytecode = True
sys.path.insert(0, clients + "/python")
client = importlib.import_module("moonclave").connect("http://127.0.0.1:" + port)
connection = http.client.HTTPConnection("127.0.0.1:" + port)


def bare(args):
    headers = {"content-type": "application/json", "idempotency-key": uuid.uuid4().hex}
    connection.request("POST", "/v1/command/put", json.dumps(args).encode(), headers)
    return json.load(connection.getresponse())


def measure():
    put = {"http.client": bare, "client": lambda args: client.command("put", args)}[sender]
    before = time.process_time()
    for _ in range(int(count)):
        assert put({"key": "key", "value": "v" * 256})["revision"]
    return (time.process_time() - before) * 1e6 / int(count)


measure()  # the warm-up
print(measure())
