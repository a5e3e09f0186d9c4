#!/bin/sh
# redis-py 7.4.0: whether a command is sent twice depends on how the client was made.
#
# If the connection breaks before the reply, a client from Redis(host, port) sends the command again, so an INCR can
# count twice. A client from from_url(), for the same address and also without options, raises ConnectionError.
#
# Seen, from a server that closes the connection instead of answering the first INCRBY:
#     Redis()                              sent 2 times, returns 2
#     from_url()                           sent 1 times, raises ConnectionError
#     Redis(retry=Retry(NoBackoff(), 0))   sent 1 times, raises ConnectionError
#
# Needs micromamba. All is in a temporary folder, on a free port of 127.0.0.1. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
micromamba create -qy -p "$folder/python" -c conda-forge redis-py=7.4.0
"$folder/python/bin/python" - <<'PYTHON'
import socketserver, threading
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for head in self.rfile:
            name = [self.rfile.readline() for _ in range(2 * int(head[1:]))][1].strip()
            server.sent += name == b"INCRBY"
            if name == b"INCRBY" and server.sent == 1:
                return
            self.wfile.write(b":%d\r\n" % server.sent if name == b"INCRBY" else b"+OK\r\n")

server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
server.daemon_threads = True
threading.Thread(target=server.serve_forever, daemon=True).start()
host, port = server.server_address

for name, client, expected in [
    ("Redis()", redis.Redis(host, port), 2),
    ("from_url()", redis.from_url(f"redis://{host}:{port}"), 1),
    ("Redis(retry=Retry(NoBackoff(), 0))", redis.Redis(host, port, retry=Retry(NoBackoff(), 0)), 1),
]:
    server.sent = 0
    try:
        outcome = f"returns {client.incr('counter')}"
    except redis.ConnectionError:
        outcome = "raises ConnectionError"
    print(f"{name:36} sent {server.sent} times, {outcome}")
    assert server.sent == expected
PYTHON
