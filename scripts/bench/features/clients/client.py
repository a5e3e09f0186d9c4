"""Runs the task of ../../support/libraries.lua, and prints its seconds."""

import http.client
import importlib
import json
import sys
import time
from pathlib import Path
from typing import Any

task = json.loads(Path(sys.argv[1]).read_text())
sys.dont_write_bytecode = True
sys.path.insert(0, task["tree"] + "/src/clients/python")
client = importlib.import_module("moonclave").connect([f"http://127.0.0.1:{task['port']}"])
connection = http.client.HTTPConnection("127.0.0.1", task["port"])


def call(kind: str, name: str, arguments: object) -> Any:
    if task["library"]:
        return getattr(client, kind)(name, arguments)
    connection.request("POST", f"/v1/{kind}/{name}", json.dumps(arguments).encode())
    return json.loads(connection.getresponse().read())


def run(count: int) -> None:
    if task["operation"] == "gather":
        sizes = client.gather([("command", "put", task["arguments"])] * count)
        assert sizes == [len(task["arguments"]["value"])] * count
        return
    for _ in range(count):
        if task["operation"] == "put":
            size = call("command", "put", task["arguments"])
        elif task["operation"] == "follow" and task["library"]:
            size = len(next(client.live("get", {"key": "k"})))
        else:
            size = len(call("query", "get", {"key": "k"}))
        assert size == len(task["arguments"]["value"])


run(2)
clock = time.monotonic if task.get("elapsed") else time.process_time
began = clock()
run(task["count"])
print(clock() - began)
