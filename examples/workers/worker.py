"""A worker for the calls of examples/orders, with only the standard library: python3 worker.py URL ..."""
import http.client
import json
import os
import re
import signal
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
stopping = False


class NoRedirects(urllib.request.HTTPRedirectHandler):
    """Following a redirect would turn the POST into a GET."""

    def redirect_request(self, *_):
        return None


opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), NoRedirects)  # ignores http_proxy


def post(url, body, headers, timeout):
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json", **headers})
    with opener.open(request, timeout=timeout) as response:
        return response.read()


def pay(call):
    """Returns the fields of the answer to a call. A call may be repeated, so the payment service gets its key.

    Only a 402 proves that no money has moved: any other error is a failure, and is retried.
    """
    try:
        body = post(PAY + PATHS[call["action"]], call["input"], {"Idempotency-Key": call["key"]}, 5)
    except urllib.error.HTTPError as error:
        if error.code == 402:
            return {"error": {"code": "payment_rejected"}}
        seconds = re.fullmatch(r"\d{1,4}", error.headers.get("Retry-After", ""))
        return {"failure": str(error), "retry_after_ms": 1000 * int(seconds[0]) if seconds else 0}
    if call["action"] == "refund":
        return {}
    payment = json.loads(body)
    if payment.get("receipt") is None:
        return {"failure": "the payment service has sent no receipt"}
    return {"result": payment}


def perform(call):
    try:
        answer = pay(call)
    except Exception as error:
        answer = {"failure": str(error)}
    return {"key": call["key"], "attempt": call["attempt"], **answer}


def ask(path, arguments):
    """Tries the nodes in turn until one answers. An answer that is sent twice counts once."""
    headers = {"Authorization": "Bearer " + TOKEN} if TOKEN else {}
    while True:
        try:
            return json.loads(post(f"{NODES[0]}/v1/{path}", arguments, headers, 12))
        except (OSError, ValueError, http.client.HTTPException) as error:
            status = getattr(error, "code", 503)
            if status < 500 and status not in (408, 429):
                sys.exit(f"{error}: {error.read().decode()}")
            if status == 500 and "answers" in arguments:
                arguments["careful"] = True
            print(f"{NODES[0]}: {error}", file=sys.stderr)
        NODES.append(NODES.pop(0))
        time.sleep(0.2)


def wait_for_calls():
    poll = {"tag": ""}
    while not poll.get("result") and not stopping:
        poll = ask("query/flows.ready?wait=5s&after=" + poll["tag"], {"actions": list(PATHS)})


def stop(*_):
    """After SIGTERM, the worker takes no more calls, but finishes and answers those that it has."""
    global stopping
    stopping = True


signal.signal(signal.SIGTERM, stop)
with ThreadPoolExecutor(BATCH) as pool:
    answers = []
    while answers or not stopping:
        take = 0 if stopping else BATCH
        work = ask("command/flows.work", {"answers": answers, "actions": list(PATHS), "take": take, "lease_ms": 10000})
        for rejected in work["rejected"]:
            print(f"{rejected['key']}: {rejected['message']}", file=sys.stderr)
        answers = list(pool.map(perform, work["calls"]))
        if not answers:
            wait_for_calls()
