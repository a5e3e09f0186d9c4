-- The declarations that the report of a deploy lists as narrowed.
local narrowing = require "moonclave.cli.deploy.report.narrowing"
local types = require "moonclave.sandbox.types"

local function texts(before, after)
  return table.concat(narrowing.texts(narrowing.list(before, after)), "\n")
end

local function command(old, new)
  local function app(declared)
    local form = declared.arguments and types.read_record("", declared.arguments) or {}
    local result = declared.result and types.read("", declared.result)
    local entry = { arguments = form.fields, patch = form.patch, result = result }
    return { commands = { "put" }, routes = {}, declare = { put = entry } }
  end
  return (texts(app(old), app(new)):gsub("put: ", ""))
end

local function argument(old, new)
  return command({ arguments = { a = old } }, { arguments = { a = new } })
end

local function route(pattern, old, new)
  local function app(declared)
    local forms = {}
    for part, value in pairs(declared) do
      forms[part] = part == "unknown" and value or types.read("", value)
    end
    return { routes = { [pattern] = "public" }, route_types = { [pattern] = forms } }
  end
  return (texts(app(old), app(new)):gsub("[^\n]*: ", ""))
end

describe("the list of narrowed declarations", function()
  it("has an argument that accepts less, and not one that accepts more", function()
    local function list(items) return { type = "list", items = items } end
    for _, case in ipairs {
      { "string?", "string", "a is now required" },
      { "number", "integer", "a must now be an integer" },
      { "any", "boolean", "a can no longer be null\narguments.a must now be true or false" },
      { "integer", { type = "integer", min = 0 }, "a must now be an integer of at least 0" },
      { "bytes", "string", "a must now be a string" },
      { "string", { type = "string", one_of = { "s" } }, 'a must now be "s"' },
      {
        { type = "integer", one_of = { 1, 2 } },
        { type = "integer", one_of = { 2 } },
        "a must now be 2",
      },
      { list { b = "string?" }, list { b = "string" }, "a[].b is now required" },
      { { type = "map", items = "string" }, { b = "string" }, "a must now be a record" },
      { "string?", nil, "a is now rejected" },
    } do
      assert.equal("arguments." .. case[3], argument(case[1], case[2]))
      assert.equal("", argument(case[2], case[1]))
      assert.equal("", argument(case[1], case[1]))
    end
  end)

  it("has arguments that are declared for the first time, unless the command is new", function()
    assert.equal(
      "arguments can no longer have undeclared names\narguments.a is now required",
      command({}, { arguments = { a = "any" } })
    )
    assert.equal("", command({ arguments = { a = "any" } }, {}))
    assert.equal("", texts({ routes = {} }, { declare = { put = { arguments = {} } } }))
  end)

  it(
    "has the fields of a result on which a caller can no longer rely",
    function()
      assert.equal(
        "result.a is no longer returned\nresult.b may now be missing\nresult.c is now a string",
        command(
          { result = { a = "any", b = "string", c = "integer" } },
          { result = { b = "string?", c = "string", d = "string" } }
        )
      )
    end
  )

  it("has each part of a route's request", function()
    local id, text = { id = "integer" }, { id = "string" }
    assert.equal("params.id must now be an integer", route("GET /:id", {}, { params = id }))
    assert.equal("", route("GET /:id", { params = id }, { params = text }))
    assert.equal("", route("GET /", {}, { query = { q = "string?" } }))
    assert.equal("query.id is now ignored", route("GET /", { query = id }, { query = {} }))
    assert.equal("body.id must now be a string", route("PUT /", { body = id }, { body = text }))
    assert.equal("body is now required", route("PUT /", {}, { body = "bytes" }))
    assert.equal(
      "body can no longer have undeclared names",
      route("PUT /", { body = id, unknown = "ignore" }, { body = id })
    )
  end)
end)
