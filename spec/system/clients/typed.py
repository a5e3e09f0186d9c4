"""Uses the types that typed_spec.lua generates. mypy must reject exactly the marked lines."""
import moonclave
import odd
import warehouse

untyped = moonclave.connect("http://127.0.0.1:9091")
untyped.command("anything", 1)["field"]

with warehouse.typed(untyped) as client:
    args: warehouse.PlaceArgs = {"email": "a", "ref": "r", "items": [{"sku": "t", "count": 2}]}
    order = client.command("place", args, key="k")
    order["status"].upper()
    client.command("register", {"email": "a"})
    client.command("pick")
    client.query("shelf", {"location": "A1"}, consistency="stale")[0]["count"].bit_length()
    next(client.live("search", {"text": "tea"}))[0]["name"].upper()
    client.lock("leader").release()
    client.gather([("command", "pick"), ("query", "shelf", {"location": "A1"})], timeout=1)[0]

    client.command("regster", {"email": "a"})  # wrong: misspelled
    client.command("register", {"email": 5})  # wrong: not a string
    client.command("register", {"email": "a", "name": "b"})  # wrong: no such argument
    client.command("register")  # wrong: the argument is required
    client.command("pick", {"id": 1})  # wrong: takes nothing
    client.command("place", {"email": "a", "ref": "r", "items": [{"sku": "t"}]})  # wrong: no count
    client.command("shipped", {"id": 1})  # wrong: internal
    client.query("pick")  # wrong: a command
    client.live("shelf", {})  # wrong: no location
    client.feed("shelf")  # wrong: not a feed
    order["state"]  # wrong: no such field
    client.command("pick")["id"]  # wrong: may be None
    client.command("register", {"email": "a"})["id"]  # wrong: unknown

other = odd.typed(untyped)
other.command("free", [1, "a"])
other.command("a.b", {"from": 'x"\n', "a-b": None})
other.command("a_b", {"n": 4611686018427387904})
for row, cursor in other.feed("2news", {"least": 1}, cursor=None):
    row["n"].bit_length()
    row["tags"][0].upper()
    row["grid"]["a"][0].is_integer()
    row["tags"].upper()  # wrong: a document is not text
other.command("a.b", {"from": "z"})  # wrong: not a choice
other.feed("2news", {"index": 1})  # wrong: belongs to the cursor
