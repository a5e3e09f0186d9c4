-- The values at which the JavaScript and Python clients leave their shortcuts for plain JSON. No
-- node is needed. plain/values_spec.lua tests the Lua client.
local shell = require "support.shell"

describe("the JSON of a client #extra", function()
  it("keeps large integers and tags at any place, in JavaScript", function()
    local program = [[
import assert from "node:assert/strict";
import { connect } from "./src/clients/javascript/client.js";
const client = connect({ addresses: "127.0.0.1:1", fetch: async (_, { body }) => new Response(body) });
for (const item of [2n ** 53n + 1n, -(2n ** 63n), 2 ** 53 - 1, 1e16, 0.1234567890123456, ":12345678901234567", "$", false]) {
  for (const value of [item, [item], [1, item], { a: item }, { $bytes: "aGk=", a: item }]) {
    assert.deepEqual(await client.query("echo", value), value);
  }
}
const bytes = Uint8Array.from({ length: 10000 }, (_, i) => i);
assert.deepEqual(await client.query("echo", [bytes, 2n ** 60n]), [{ $bytes: Buffer.from(bytes).toString("base64") }, 2n ** 60n]);
client.close();
console.log("same");]]
    assert.equal("same\n", shell.must("node --input-type=module -e %s", shell.quote(program)))
  end)

  it("rejects a key or an integer at any depth, in Python", function()
    local program = [[
from collections import OrderedDict
from moonclave._json import encode, parse
for item in ({7: 1}, OrderedDict({None: 1}), 2**63, -2**63 - 1, float("nan")):
    for value in (item, [1, item], {"a": "b", "c": ({"d": item},)}):
        try: print(encode(value))
        except (TypeError, ValueError): pass
for item in (2**63 - 1, -2**63, "1" * 30, "NaN Infinity $", {"$bytes": "aGk="}):
    assert parse(encode({"a": [item]})) == {"a": [item]}
print("same")]]
    assert.equal(
      "same\n",
      shell.must(
        "PYTHONPATH=src/clients/python /usr/bin/python3 -B -c %s",
        shell.quote(program)
      )
    )
  end)
end)
