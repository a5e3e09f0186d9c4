"""examples/kv over MessagePack-RPC, with the general client in pynvim: python3 rpc.py HOST:PORT"""
import os
import sys
import uuid

from pynvim.msgpack_rpc import AsyncSession, EventLoop, MsgpackStream, Session

host, port = (sys.argv + ["127.0.0.1:5001"])[1].rsplit(":", 1)
kv = Session(AsyncSession(MsgpackStream(EventLoop("tcp", host, int(port)))))  # tcp_session() would greet Neovim
kv.error_wrapper = lambda error: RuntimeError(error["code"])
if token := os.getenv("MOONCLAVE_TOKEN"):
    kv.request("auth", token)

try:
    kv.request("delete", {"key": "nothing"})
except RuntimeError as error:
    print("rejected:", error)

tag = kv.request("live/get", {"key": "python-rpc"})["tag"]
once = {"key": str(uuid.uuid4())}
for _ in range(2):
    kv.request("append", {"key": "python-rpc", "value": "hello"}, once)
print("query:", kv.request("get", {"key": "python-rpc"})["value"])
print("live:", kv.request("live/get", {"key": "python-rpc"}, {"after": tag})["result"]["value"])
