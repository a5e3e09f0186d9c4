-- A handler that sets a global raises an error, unless api.globals lists that global.
local shell = require "support.shell"
local support = require "support.units.api"

describe("a global of api.lua", function()
  local node
  after_each(function() node:close() end)

  local function serve(before, body, module)
    node = support.new {
      ["aid.lua"] = module,
      ["api.lua"] = ([[local api = {} %s
      api.routes = { ["GET /"] = function(request)
        %s
      return 200, { n } end } return api]]):format(before, body),
    }
    return node:answer "GET /?n=7"
  end

  for what, row in pairs {
    ["that is new"] = { "", "n = tonumber(request.query.n)" },
    ["that was set while loading"] = { "n = 0", "n = tonumber(request.query.n)" },
    ["that api.start has set"] = { "function api.start() n = 0 end", "n = nil" },
    ["in a coroutine of the handler"] = { "", "coroutine.wrap(function() n = 1 end)()" },
    ["in another file"] = { "", "require 'aid'()", "\n\nreturn function() n = 1 end" },
  } do
    it(what .. " raises an error at the line that sets it", function()
      assert.equal(500, serve(table.unpack(row)).status)
      assert.truthy(node:logged((row[3] and "aid" or "api") .. ".lua:3: n is a global"))
    end)
  end

  for what, row in pairs {
    ["if api.globals lists it"] = { "api.globals = { 'n' }", "n = 7" },
    ["by a coroutine of start"] = { "api.start = coroutine.wrap(function() n = 7 end)", "" },
    ["by a file while a handler requires it"] = {
      "",
      "require 'aid'",
      "local function f() n = 7 end f()",
    },
  } do
    it("may be set " .. what, function() assert.same({ 7 }, serve(table.unpack(row)).value) end)
  end

  it("may be set by an installed rock at any time", function()
    local folder = shell.folder()
    finally(folder.remove)
    shell.write(folder.path .. "/old.lua", "n = 6 function bump() n = n + 1 end")
    assert.same(
      { 7 },
      serve(("package.path = '%s/?.lua'"):format(folder.path), "require 'old' bump()").value
    )
  end)

  it("must be listed by name in api.globals", function()
    node = support.new()
    assert.matches(
      "api.globals is a list of names",
      (select(3, node:load "return { globals = { n = true } }"))
    )
  end)
end)
