"""usage: holder.py CLIENTS COUNT TTL_S URL...

Holds many leases with the client in the folder CLIENTS, and prints what many.lua checks.
"""
import importlib
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

clients, count, ttl, *addresses = sys.argv[1:]
sys.path.insert(0, clients + "/python")
client = importlib.import_module("moonclave").connect(addresses)


def take(_):
    return client.lease(ttl=float(ttl), on_lost=lambda error: print("LOST", error, flush=True))


with ThreadPoolExecutor(10) as pool:
    leases = list(pool.map(take, range(int(count))))
print("GRANTED", flush=True)
threading.Event().wait()
