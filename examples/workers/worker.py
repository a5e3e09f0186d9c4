"""A worker for the calls of examples/orders: python3 worker.py URL ..."""
import json
import os
import signal
import ssl
import sys
import urllib.error
import urllib.request

import moonclave

PAY = os.getenv("PAY_URL", "http://127.0.0.1:8000")


class NoRedirects(urllib.request.HTTPRedirectHandler):
    """Following a redirect would turn the POST into a GET."""

    def redirect_request(self, *_):
        return None


opener = urllib.request.build_opener(
    urllib.request.ProxyHandler({}),  # ignores http_proxy
    # Without a context, urllib may parse all of the system's certificates for each request.
    urllib.request.HTTPSHandler(context=ssl.create_default_context()),
    NoRedirects,
)


def post(path, body, call):
    """A call may be repeated, so the payment service gets its key.

    Only a 402 proves that no money has moved: any other error is a failure, and is retried.
    """
    headers = {"Content-Type": "application/json", "Idempotency-Key": call.key}
    request = urllib.request.Request(PAY + path, json.dumps(body).encode(), headers)
    try:
        with opener.open(request, timeout=30) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        if error.code == 402:
            raise moonclave.Rejection("payment_rejected")
        if error.headers.get("Retry-After", "").isdecimal():
            error.retry_after_ms = 1000 * int(error.headers["Retry-After"])
        raise


def charge(order, call):
    payment = json.loads(post("/charges", order, call))
    if payment.get("receipt") is None:
        raise ValueError("the response has no receipt")
    return payment


def refund(step, call):
    """A charge whose outcome is unknown has no result, and is refunded by its key."""
    post("/refunds", step.get("result") or {"key": step["key"]}, call)


worker = moonclave.connect(sys.argv[1:]).worker({"charge": charge, "refund": refund})
signal.signal(signal.SIGTERM, lambda *_: worker.stop())
worker.run()
