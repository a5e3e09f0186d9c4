-- The tools read whatever a node accepts. One node gets values at the limits of depth and size, and
-- binary and empty ones, as arguments and results, in its state, timers, workflows and rows.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local sockets = require "support.clients.sockets"

local DEPTH_MAX, WORKFLOW_BYTES_MAX = 128, 256 << 10
local BYTES_MAX = 64 << 10 -- entry_bytes_max and value_bytes_max, lowered to keep the spec fast

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.sql = { tables = { t = { key = { "id" }, columns = { id = "string", value = "bytes?" } } } }
function fsm.init() return {} end
function fsm.commands.echo(_, value) return value end
function fsm.commands.keep(state, args) state[args.key] = args.value end
function fsm.commands.deny(_, value) error { code = "no", value = value } end
function fsm.commands.later(_, value, ctx) ctx.after(86400000, "echo", value) end
function fsm.commands.row(_, row, ctx) ctx.sql.put("t", row) end
function flows.define.hold(flow, value)
  flow:command("echo", value)
  flow:wait "never"
end
function fsm.commands.hold(_, value, ctx)
  flows.start { name = "hold", id = "w" .. ctx.index, input = value }
end
return fsm
]]

local FAILS_IF_DEEPEST = [[
local function depth(value) return type(value) == "table" and 1 + depth(value.a) or 0 end
function fsm.commands.echo(_, value) assert(depth(value) < 128, "the deepest") end]]
local MOVES = [[
function fsm.migrate(state)
  state.moved, state.deep = state.deep, copy(state.large)
  return state
end]]

local function with(app, code) return (app:gsub("return fsm", code .. "\n%0")) end

local function nested(depth) return depth == 0 and "\255" or { a = nested(depth - 1) } end

describe("with values at every limit,", function()
  local c, target

  local function path(name) return c.folder .. "/" .. name end
  local function run(...) return expect.exit(0, cluster.moonclave(...)) end

  local function call(node, ...)
    local words = { ... }
    words[#words + 1] = "--addr=" .. node:address "n1"
    return cluster.moonclave(table.unpack(words))
  end
  local function on(node, ...) return expect.exit(0, call(node, ...)) end
  local function raise_limits(node)
    on(node, "config", "set", "entry_bytes_max=1MiB")
    on(node, "config", "set", "value_bytes_max=1MiB")
  end

  -- Compares two exports, except for their first and last lines, which describe the cluster.
  local function assert_same_files(a, b)
    local function lines(name) return cluster.read_file(path(name)):match '\n(.*)\n{"end":' end
    assert(#lines(a) > BYTES_MAX and lines(a) == lines(b), a .. " differs from " .. b)
  end

  -- Sends a command with arguments in MessagePack. Returns whether it has succeeded, and the start
  -- of the response.
  local function send(name, arguments)
    local crowd <close> = sockets.crowd()
    local request = "\x94\0\1" .. channel.pack(name) .. "\x91" .. arguments
    local response = crowd
      :open(c.nodes.n1.port, request)
      :read_until(function(bytes) return #bytes >= 4 end)
    return response:sub(1, 4) == "\x94\1\1\xc0", response:sub(1, 300)
  end

  -- Sends arguments(n) with the highest n that the node accepts, which must be close to `max`.
  local function send_largest(name, max, arguments)
    for n = max, math.max(max - 64, 1), -1 do
      local is_packed, bytes = pcall(channel.pack, arguments(n))
      if is_packed and send(name, bytes) then return end
    end
    error(name .. " accepts nothing near " .. max)
  end

  -- The large values come first, because a dry run tries only the last 4 MiB of the log.
  local function fill()
    local function text(size) return { ("x"):rep(size) } end
    local function binary(size) return ("\255"):rep(size) end
    send_largest("echo", BYTES_MAX, text)
    send_largest("later", BYTES_MAX, binary)
    send_largest("keep", BYTES_MAX, function(n) return { key = "large", value = text(n) } end)
    send_largest(
      "keep",
      BYTES_MAX,
      function(n) return { key = "binary", value = binary(n) } end
    )
    send_largest("row", BYTES_MAX, function(n) return { id = "large", value = binary(n) } end)
    raise_limits(c) -- for the size of a workflow's input, and of the app's files
    send_largest("hold", WORKFLOW_BYTES_MAX, text)

    local odd = { "", "\0\255", {}, channel.object {}, { [""] = -0.0, inf = 1 / 0, [-1] = 0 } }
    for _, name in ipairs { "echo", "keep", "later", "hold" } do
      local function arguments(value, key)
        return name == "keep" and { key = key, value = value } or value
      end
      send_largest(name, DEPTH_MAX, function(depth) return arguments(nested(depth), "deep") end)
      for i, value in ipairs(odd) do
        assert(send(name, channel.pack(arguments(value, ("\0\255"):rep(i - 1)))))
      end
    end
    assert(send("later", channel.pack { ["\0\255"] = 1 })) -- A workflow rejects such a key.
    assert(send("row", channel.pack { id = "", value = "" }))
    assert(send("echo", "\xc0")) -- null
    assert(send("echo", "\xcf" .. binary(8))) -- 2^64 - 1

    -- These commands fail, but stay in the log. A Lua table cannot hold the last two arguments.
    for depth = DEPTH_MAX - 2, DEPTH_MAX do
      assert.is_false((send("deny", channel.pack(nested(depth)))))
    end
    assert.is_false((send("echo", "\x81\xc3\x01"))) -- { [true] = 1 }
    assert.is_false((send("echo", "\x81\xc0\x01"))) -- { [nil] = 1 }
  end

  local function start()
    local flags = { "--entry-bytes-max=" .. BYTES_MAX, "--value-bytes-max=" .. BYTES_MAX }
    local node = cluster.new { nodes = 1, flags = flags }
    node.app = node.folder .. "/fsm.lua"
    cluster.write_file(node.app, APP)
    node:start()
    return node
  end

  lazy_setup(function()
    cluster.run(function()
      c, target = start(), start()
      fill()
    end)
  end)
  lazy_teardown(function()
    cluster.run(function()
      c:close()
      target:close()
    end)
  end)

  cluster.it("deploy and rollback try the recent commands", function()
    cluster.write_file(path "new.lua", APP .. "-- the second version")
    local report = json.decode(on(c, "deploy", path "new.lua", "--yes", "--json"))
    assert.is_true(report.deployed)
    assert.matches("\ntried ", on(c, "rollback", "--yes"), 1, true)
  end)

  cluster.it("a deploy reports a command that fails only for its deepest argument", function()
    cluster.write_file(path "bug.lua", with(APP, FAILS_IF_DEEPEST))
    local _, text = call(c, "deploy", path "bug.lua", "--dry-run")
    assert.matches("the deepest", text, 1, true)
  end)

  cluster.it("a deploy shows a migration that moves the values", function()
    cluster.write_file(path "moves.lua", with(APP:gsub("version = 1", "version = 2"), MOVES))
    assert.matches("moved", on(c, "deploy", path "moves.lua", "--dry-run"), 1, true)
    on(c, "deploy", path "moves.lua", "--dry-run", "--json")
  end)

  cluster.it("inspect replays the log of a running node", function()
    for _, format in ipairs { "--all", "--json" } do
      assert.matches("later", on(c, "inspect", "replay", format), 1, true)
      on(c, "inspect", "replay", "--app", c.app, format)
    end
    on(c, "inspect", "replay", "--profile")
    on(c, "inspect", "replay", "--key", "deep")
  end)

  cluster.it("upgrade check replays the log", function() on(c, "upgrade", "check") end)

  cluster.it("a backup can be verified, replayed and exported", function()
    on(c, "backup", path "backup", "--history")
    run("restore", "--verify", path "backup")
    run("inspect", "replay", path "backup", "--json")
    on(c, "export", path "node.jsonl")
    run("export", path "backup.jsonl", "--backup", path "backup")
    assert_same_files("node.jsonl", "backup.jsonl")
  end)

  cluster.it("another cluster imports an export, and then exports the same", function()
    on(c, "export", path "first.jsonl")
    -- A value and its path exceed entry_bytes_max.
    on(target, "config", "set", "value_bytes_max=1MiB")
    on(target, "import", path "first.jsonl", "--yes", "--without-timers", "--mode=replace")
    on(target, "export", path "second.jsonl")
    assert_same_files("first.jsonl", "second.jsonl")
  end)

  cluster.it("a deploy names --skip-dry-run if the dry run itself fails", function()
    local script = ([[
      require("moonclave.cli.deploy.trial").run = function() error "a bug of the tool" end
      local deploy = require "moonclave.cli.command.deploy"
      local options = { %q, addr = %q, yes = true, force = true, timeout = 60 }
      deploy.check(options)
      deploy.run(options, require("moonclave.cli.shell.terminal").connect(options))]]):format(
      path "other.lua",
      c:address "n1"
    )
    cluster.write_file(path "other.lua", APP .. "-- another version")
    local text = expect.exit(1, cluster.moonclave("repl", c:address "n1", "-e", script))
    assert.matches("the dry run itself has failed.*a bug of the tool.*%-%-skip%-dry%-run", text)
  end)

  cluster.it("inspect shows and replays the log of a stopped node", function()
    c:stop "n1"
    for _, format in ipairs { "--all", "--json" } do
      assert.matches("later", run("inspect", "log", path "n1", format), 1, true)
    end
    assert.matches("later", run("inspect", "replay", path "n1", "--json"), 1, true)
  end)
end)
