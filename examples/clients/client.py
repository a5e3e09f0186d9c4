"""A client of examples/kv with only the standard library: python3 client.py URL ..."""
import http.client
import json
import os
import sys
import time
import urllib.error
import urllib.request
import uuid


class Failure(Exception):
    """An error that a node has sent."""

    def __init__(self, error):
        super().__init__(error.get("message"))
        self.code = error["code"]


class Client:
    def __init__(self, nodes, token=None):
        self.nodes = nodes
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # ignores http_proxy
        self.headers = {"Content-Type": "application/json"}
        if token:
            self.headers["Authorization"] = "Bearer " + token

    def command(self, name, arguments):
        """All attempts have the same key, so the command is done once."""
        return self._post("command/" + name, arguments, {"Idempotency-Key": str(uuid.uuid4())})

    def query(self, name, arguments):
        return self._post("query/" + name, arguments, {})

    def live(self, name, arguments):
        """Yields the query's result, and then each new one."""
        tag = ""
        while True:
            answer = self.query(f"{name}?wait=5s&after={tag}", arguments)
            tag = answer["tag"]
            if "error" in answer:
                raise Failure(answer["error"])
            if answer["changed"]:
                yield answer["result"]

    def _post(self, path, arguments, headers):
        body = json.dumps(arguments).encode()
        deadline = time.monotonic() + 30
        while time.monotonic() < deadline:
            request = urllib.request.Request(f"{self.nodes[0]}/v1/{path}", body, self.headers | headers)
            try:
                with self.opener.open(request, timeout=12) as response:
                    return json.load(response)
            except urllib.error.HTTPError as error:
                if error.code not in (502, 503, 504):
                    failure = Failure(json.load(error)["error"])
                    if failure.code != "overloaded":
                        raise failure from None
                problem = error
            except (OSError, http.client.HTTPException) as error:
                problem = error
            self.nodes = self.nodes[1:] + self.nodes[:1]
            time.sleep(0.1)
        raise TimeoutError(f"no outcome in 30 s; a command may have been done: {problem}")


if __name__ == "__main__":
    kv = Client(sys.argv[1:] or ["http://127.0.0.1:9091"], os.getenv("MOONCLAVE_TOKEN"))
    kv.command("append", {"key": "python", "value": "hello"})
    print("query:", kv.query("get", {"key": "python"})["value"])

    items = kv.live("get", {"key": "python"})
    print("live:", next(items)["value"])
    kv.command("append", {"key": "python", "value": " world"})
    print("live:", next(items)["value"])

    try:
        kv.command("delete", {"key": "nothing"})
    except Failure as failure:
        print("rejected:", failure.code)
