"""The Python driver of the conformance suite: see README.md."""
import json
import os
import sys
import threading
import time

import moonclave

order = json.loads(sys.argv[1])
verb, name, args, options = order["verb"], order["name"], order.get("args"), order.get("options", {})


def say(kind, value=True):
    os.write(1, json.dumps([kind, value]).encode() + b"\n")


def is_open():
    return os.path.exists(order["gate"])


def await_gate():
    while not is_open():
        time.sleep(0.02)


def token(rejected):
    say("sign_in", "again" if rejected else "first")
    while rejected and "hangs" in order and not is_open():
        time.sleep(0.02)
    return order["tokens"].pop(0)


def action(given, call):
    if "stop" in given:
        worker.stop()
    say("began", call.key)
    while "wait" in given and not is_open():
        if call.cancelled():
            say("cancelled")
            if given.get("quit") == "returns":
                return True
            raise moonclave.Rejection("gave_up") if "quit" in given else InterruptedError
        time.sleep(0.02)
    if "reject" in given:
        raise moonclave.Rejection(given["reject"], detail=7)
    if "ask" in given and call.attempt == 1:
        client.command("reject", given["ask"])
    if call.attempt <= given.get("fail", 0):
        raise ConnectionError("broken")
    if "unprintable" in given:
        raise type("Unprintable", (Exception,), {"__str__": lambda self: self.missing})
    if "garbled" in given:
        raise OSError(os.fsdecode(b"garbled\xff"))
    if "depth" in given:
        return json.loads("[" * given["depth"] + "]" * given["depth"])
    if "echo" in given:
        return given["echo"]
    if "tag" in given:
        return {"$bytes": given["tag"]}
    if "bits" in given:
        return 1 << given["bits"]
    if "set" in given:
        return {1}
    if "nan" in given:
        return float("nan")
    if "cycle" in given:
        given["cycle"] = given
        return given
    return "x" * given["size"] if "size" in given else call.attempt


def failure(error):
    fields = {"code": error.code, "key": error.key, "outcome_unknown": error.outcome_unknown}
    return {name: value for name, value in fields.items() if value}


def outcomes_of(calls):
    try:
        if len(calls) > 1:
            return client.gather(calls, **options)
        kind, called, given, *more = calls[0]
        return [getattr(client, kind)(called, given, **options, **dict(*more))]
    except moonclave.GatherError as error:
        assert len(error.results) + len(error.errors) == len(calls)
        assert error.outcome_unknown == any(one.outcome_unknown for one in error.errors.values())
        failures = {position: failure(one) for position, one in error.errors.items()}
        return [failures.get(position) or error.results[position] for position in range(len(calls))]
    except moonclave.MoonclaveError as error:
        return [failure(error)]


client = moonclave.connect(
    order["addresses"], timeout=60, token=token if "tokens" in order else None,
    ca_file=order.get("ca_file"),
)
if "closes" in order:
    threading.Thread(target=lambda: await_gate() or client.close()).start()

try:
    if verb == "suspend":
        time.time = lambda now=time.time: now() + is_open() * 86400
    if verb in ("command", "query", "suspend"):
        method = client.query if verb == "query" else client.command
        say("result", method(name, args, **options))
        if "twice" in order:
            await_gate()
            say("result", method(name, args, **options))
    elif verb == "resend":
        for _ in range(order["times"]):
            try:
                say("outcome", client.command(name, args, **options))
            except moonclave.MoonclaveError as error:
                options["key"] = error.key or options["key"]
                say("outcome", error.code + "?" * error.outcome_unknown)
    elif verb == "series":
        for step in args:
            if "gate" in step:
                await_gate()
            if "fork" in step and os.fork():
                os.wait()
            lists = [step["calls"] * step.get("times", 1)] * step.get("rounds", 1)
            say("outcomes", [outcome for calls in lists for outcome in outcomes_of(calls)])
    elif verb == "return":
        say("result", client.query(name, client.query(name, args)))
    elif verb == "values":
        for value in map(eval, args):
            try:
                say("value", client.query("describe", client.query("echo", {"value": value})))
            except (TypeError, ValueError):
                say("value", "not sent")
    elif verb == "repeat":
        while not is_open():
            say("result", client.command(name, args))
    elif verb == "live":
        for result in client.live(name, args):
            say("result", result)
    elif verb == "feed":
        for row, cursor in client.feed(name, args, **options):
            say("row", [row["n"], cursor, "_index" in row or "_number" in row or "_epoch" in row])
    elif verb == "changes":
        for row, cursor in client.feed(name, args, **options):
            say("change", [row, cursor])
    elif verb == "lock":
        lock = client.lock(name, on_lost=lambda error: say("lost", error.code), **options)
        say("token", lock.token)
        while lock.sleep(0.02) and ("closes" in order or not is_open()):
            pass
        if lock.held():
            say("released", lock.release())
        else:
            time.sleep(60)  # on_lost runs on another thread
    elif verb == "lease":
        with client.lease(on_lost=lambda error: say("lost", error.code), **options) as lease:
            if args:
                lease.put(args["put"], 2)
                lease.delete(args["delete"])
            say("id", lease.id)
            last = None
            while lease.sleep(0.02) and ("closes" in order or not is_open()):
                state = "confirmed" if lease.confirmed() else "unconfirmed"
                if state != last:
                    say(last := state)
            if lease.held():
                say("released", lease.release())
            else:
                time.sleep(60)  # on_lost runs on another thread
        lease.put(name, 3)
    elif verb == "leases":
        options["on_lost"] = lambda error: say("lost", error.message)
        leases = [client.lease(ttl=ttl, **options) for ttl in args]
        say("ids", [lease.id for lease in leases])
        await_gate()
    elif verb == "fork":
        with client.lock(name, ttl=600) as lock:
            is_parent = os.fork() and os.wait()
            say("held", lock.held())
            if is_parent:
                say("released", lock.release())
    elif verb == "reenter":
        for held in client.lock(name), client.lease():
            try:
                for _ in range(2):
                    with held:
                        say("entered")
            except moonclave.MoonclaveError as error:
                say("lost", error.code)
    elif verb == "interrupt":
        start_thread = moonclave._lock.start_thread

        def start_and_interrupt(*arguments):
            start_thread(*arguments)
            raise KeyboardInterrupt

        moonclave._lock.start_thread = start_and_interrupt
        try:
            client.lock(name)
        except KeyboardInterrupt:
            say("held", bool(client.query("locks.holder", {"name": name})))
    elif verb == "worker":
        worker = client.worker({name: action}, **options)
        worker.run()
except moonclave.MoonclaveError as error:
    say("error", error.fields)
