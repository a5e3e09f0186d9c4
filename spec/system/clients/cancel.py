"""Cancels the Python client's waits from asyncio. The arguments are a name and the nodes' URLs."""
import asyncio
import sys
import threading

import moonclave

name, client = sys.argv[1], moonclave.connect(sys.argv[2:], timeout=60)
args = {"name": name}


async def cancel(awaitable):
    """Lets a wait time out, and waits until the threads of to_thread have ended."""
    try:
        await asyncio.wait_for(awaitable, 0.2)
    except asyncio.TimeoutError:
        while sum(not thread.daemon for thread in threading.enumerate()) > 1:
            await asyncio.sleep(0.02)
    else:
        raise AssertionError("the wait has ended by itself")


async def main():
    with await moonclave.to_thread(client.lock, name, ttl=600) as lock:
        await cancel(moonclave.to_thread(client.lock, name, ttl=600))
        await cancel(moonclave.to_thread(lock.sleep, 600))
        assert lock.held()
    assert client.query("locks.holder", args) is None

    await cancel(moonclave.to_thread(lambda: client.lock(name, ttl=600).sleep(600)))
    assert client.query("locks.holder", args) is None

    await cancel(moonclave.to_thread(client.worker({name: print}).run))

    live, feed = client.live("count", args), client.feed("events", args)
    assert await anext(live) == 0
    for n in 1, 2:
        await cancel(anext(live))
        await cancel(anext(feed))
        client.command("add", args)
        assert await anext(live) == (await anext(feed))[0]["n"] == n
    assert [count async for count in client.live("count", args, timeout=0.1)] == [2]


asyncio.run(main())
