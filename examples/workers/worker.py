"""A worker for the calls of examples/orders, with only the standard library: python3 worker.py URL ..."""
import http.client
import json
import os
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

NODES = sys.argv[1:] or ["http://127.0.0.1:9091"]
PAY = os.getenv("PAY_URL", "http://127.0.0.1:8000")
TOKEN = os.getenv("MOONCLAVE_TOKEN")
PATHS = {"charge": "/charges", "refund": "/refunds"}
BATCH = 16
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # ignores http_proxy


def post(url, body, headers, timeout):
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json", **headers})
    with opener.open(request, timeout=timeout) as response:
        return json.load(response)


def is_final(error):
    return isinstance(error, urllib.error.HTTPError) and error.code < 500 and error.code not in (408, 429)


def perform(call):
    """Returns the answer to a call. A call may be repeated, so the payment service gets its key."""
    answer = {"key": call["key"], "attempt": call["attempt"]}
    try:
        answer["result"] = post(PAY + PATHS[call["action"]], call["input"], {"Idempotency-Key": call["key"]}, 5)
    except Exception as error:
        if is_final(error):
            answer["error"] = {"code": "payment_refused", "status": error.code}
        else:
            answer["failure"] = str(error)
    return answer


def ask(path, arguments):
    """Tries the nodes in turn until one answers. An answer that is sent twice counts once."""
    while True:
        try:
            return post(f"{NODES[0]}/v1/{path}", arguments, {"Authorization": "Bearer " + TOKEN} if TOKEN else {}, 12)
        except (OSError, http.client.HTTPException) as error:
            if is_final(error):
                sys.exit(error.read().decode())
            if getattr(error, "code", None) == 500 and "answers" in arguments:
                arguments["careful"] = True
            print(f"{NODES[0]}: {error}", file=sys.stderr)
        NODES.append(NODES.pop(0))
        time.sleep(0.2)


def wait_for_calls():
    poll = {"tag": ""}
    while not poll.get("result"):
        poll = ask("query/flows.ready?wait=5s&after=" + poll["tag"], {"actions": list(PATHS)})


with ThreadPoolExecutor(BATCH) as pool:
    answers = []
    while True:
        work = ask("command/flows.work", {"answers": answers, "actions": list(PATHS), "take": BATCH, "lease_ms": 10000})
        for rejected in work["rejected"]:
            print(f"{rejected['key']}: {rejected['message']}", file=sys.stderr)
        answers = list(pool.map(perform, work["calls"]))
        if not answers:
            wait_for_calls()
