-- What browsers send for blank fields and checkboxes, to declared routes and queries.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FIELDS = [[return {
  name = { type = "string", min = 1 },
  count = "integer",
  age = "integer?",
  price = "number?",
  limit = { type = "integer", default = 10 },
  news = "boolean?",
  note = "string?",
  free = "any?",
  code = { type = "string?", min = 4 },
  size = { type = "string?", one_of = { "s", "m" } },
  title = { type = "string?", one_of = { "", "Dr" } },
  ids = { type = "list?", items = "integer" },
  tags = { type = "list?", items = "string" },
}]]
local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.declare.echo = { arguments = require "fields" }
function fsm.queries.echo(_, args) return args end
return fsm]]
local API = [[
local fields, types = require "fields", require "moonclave.types"
local function data(request) return 200, request.data end
return { routes = {
  ["GET /query"] = { query = fields, handler = function(request) return 200, request.query end },
  ["DELETE /query"] = { query = { age = "integer?" }, handler = function() return 200, {} end },
  ["POST /body"] = { body = fields, handler = data },
  ["POST /optional"] = { body = types.optional(fields), handler = data },
  ["POST /multipart"] = { multipart = fields, handler = data },
  ["POST /patch"] = { body = types.patch { age = "integer?", news = "boolean" }, handler = data },
  ["GET /item/:id"] = function() return 200 end,
} }]]
local FORM = { ["content-type"] = "application/x-www-form-urlencoded" }
local PART = '--b\r\nContent-Disposition: form-data; name="%1"\r\n\r\n%2\r\n'

local WAYS = {
  ["a route's query string"] = function(text) return { path = "/query?" .. text } end,
  ["a query's URL"] = function(text) return { path = "/v1/query/echo?" .. text } end,
  ["a body"] = function(text) return { path = "/body", body = text, headers = FORM } end,
  ["an optional body"] = function(text)
    return { path = "/optional", body = text, headers = FORM }
  end,
  ["a multipart body"] = function(text)
    return {
      path = "/multipart",
      body = text:gsub("(%w+)=([^&]*)&?", PART) .. "--b--\r\n",
      headers = { ["content-type"] = "multipart/form-data; boundary=b" },
    }
  end,
}

describe("an HTML form", function()
  local folder, cluster
  lazy_setup(function()
    folder = shell.folder()
    shell.write_files(
      folder.path,
      { ["fsm.lua"] = FSM, ["api.lua"] = API, ["fields.lua"] = FIELDS }
    )
    cluster = sim.cluster { app = folder.path, nodes = 1 }
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster:close()
  end)

  local function send(request) return assert(cluster:request(request)):json() end

  local function mistake(request)
    local fields = send(request).error.fields
    assert.equal(1, #fields)
    return fields[1].path .. " " .. fields[1].rule
  end

  for way, request_of in pairs(WAYS) do
    it("in " .. way .. " omits the blank fields whose types have no empty text", function()
      local blanks = "age=&price=&limit=&news=&note=&free=&code=&size=&title=&ids=&tags="
      assert.same(
        { name = "a", count = 1, limit = 10, note = "", free = "", title = "", tags = { "" } },
        send(request_of("name=a&count=1&" .. blanks))
      )
    end)

    it(
      "in " .. way .. " has true for a ticked checkbox, and text for any other `on`",
      function()
        assert.same(
          { name = "on", count = 1, limit = 10, news = true, free = "on" },
          send(request_of "name=on&count=1&news=on&free=on")
        )
      end
    )

    it("in " .. way .. " is rejected for a blank that is required, or in a list", function()
      assert.equal("count required", mistake(request_of "name=a&count="))
      assert.equal("name min", mistake(request_of "name=&count=1"))
      assert.equal("ids[1] type", mistake(request_of "name=a&count=1&ids=&ids=2"))
      assert.equal("age type", mistake(request_of "name=a&count=1&age=1&age="))
    end)
  end

  it("is rejected if a blank field of a patch could keep or clear a value", function()
    local request = { path = "/patch", body = "age=", headers = FORM }
    assert.equal("age type", mistake(request))
    assert.matches("'age' is blank", send(request).error.message)
    assert.same({ news = true }, send { path = "/patch", body = "news=on", headers = FORM })
  end)

  it(
    "does not let a blank filter in the query string of a write match everything",
    function() assert.equal("age type", mistake { method = "DELETE", path = "/query?age=" }) end
  )

  it("lends none of these meanings to JSON", function()
    for _, path in ipairs { "/body", "/v1/query/echo" } do
      for name, text in pairs { age = "", news = "on" } do
        local body = ('{"name":"a","count":1,"%s":"%s"}'):format(name, text)
        assert.equal(name .. " type", mistake { path = path, body = body, headers = FORM })
      end
    end
  end)

  it(
    "is not mistaken for a JSON file with a byte order mark that `curl -d` sends",
    function()
      assert.same(
        { age = 1 },
        send { path = "/patch", body = '\u{FEFF}{"age":1}', headers = FORM }
      )
    end
  )

  it("is told which limit or escape its URL breaks", function()
    local many, long = ("ids=1&"):rep(129), ("a"):rep(257)
    for path, message in pairs {
      ["/item/1?" .. many] = "the query string has more than 128 parameters",
      ["/v1/query/echo?" .. many] = "the query string has more than 128 parameters",
      ["/item/1?a=5%"] = "the query string has a broken escape",
      ["/v1/query/echo?a=5%"] = "the query string has a broken escape",
      ["/item/5%"] = "the path has a broken escape",
      ["/v1/query/5%"] = "the name of the query has a broken escape",
      ["/v1/query/" .. long] = "the name of the query has more than 256 bytes",
    } do
      assert.matches(message, send({ path = path }).error.message, 1, true)
    end
  end)
end)
