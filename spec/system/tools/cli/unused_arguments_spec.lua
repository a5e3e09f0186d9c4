-- The finding about a declared argument that a SELECT does not use, in `check` and in `deploy`.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.notes = { key = { "id" }, columns = { id = "integer", owner = "string" } }
function fsm.commands.add(_, args, ctx) ctx.sql.put("notes", { id = 1, owner = args.owner }) end
fsm.declare.mine = {
  arguments = {
    id = "integer",
    owner = %s
  },
}
%s
return fsm]]
local SELECT = "SELECT * FROM notes WHERE id = :id"

local function query(ending) return ("fsm.sql.queries.mine = [[%s %s]]"):format(SELECT, ending) end

local function checked(body)
  local text = "fsm.sql.queries.mine = { sql = %q, check = function(state, args) %s end }"
  return text:format(SELECT, body)
end

local function write_app(folder, code, declared)
  shell.write(folder.path .. "/fsm.lua", APP:format(declared or '"string",', code))
end

-- Returns the exit code of `check`, and its findings without the notes.
local function check(code, declared)
  local folder <close> = shell.folder()
  write_app(folder, code, declared)
  local status, text =
    shell.run("'%s' check '%s' --entries 0 --json", shell.program, folder.path)
  local found = {}
  for _, one in ipairs(json.decode(text).findings) do
    found[#found + 1] = not one.note and one or nil
  end
  return status, found
end

describe("moonclave check", function()
  for _, row in ipairs {
    { "that a SELECT does not use", query "" },
    { "that is optional and unused", query "", '"string?",' },
    { "that is only in a comment", query "/* :owner */ -- AND owner = :owner" },
    { "that is only in a string", query "AND owner = ':owner'" },
    { "that neither a SELECT nor its check uses", checked "return state.open" },
    { "that a feed does not use", 'fsm.feed("mine", { table = "notes", where = "id = :id" })' },
  } do
    it("names a declared argument " .. row[1], function()
      local status, found = check(row[2], row[3])
      assert.same({ 1, 1 }, { status, #found })
      assert.same({ "unused", 7 }, { found[1].rule, found[1].line })
      assert.matches("sql.queries.mine: .* `owner`", found[1].text)
    end)
  end

  for _, row in ipairs {
    { "a SELECT uses", query "AND owner = :owner" },
    { "only limits the rows", query "LIMIT :owner", '"integer",' },
    { "only the check uses", checked "return state[args.owner] ~= nil" },
    { "a comment excuses", query "", '"string", -- check: ignore' },
  } do
    it(
      "has no finding for an argument that " .. row[1],
      function() assert.same({ 0, {} }, { check(row[2], row[3]) }) end
    )
  end
end)

describe("an argument that a SELECT does not use", function()
  cluster.it(
    "stops the deploy that adds it, but no later deploy, rollback, restore or upgrade",
    function()
      local folder <close> = shell.folder()
      write_app(folder, query "AND owner = :owner")
      local c <close> = cluster.started { nodes = 1, app = folder.path }
      local function must(...)
        local words = { ... }
        table.insert(words, "--addr=" .. c:address "n1")
        return expect.exit(0, cluster.moonclave(table.unpack(words)))
      end

      write_app(folder, query "")
      local address = "--addr=" .. c:address "n1"
      assert.matches(
        "nothing was sent: fsm.lua:7: sql.queries.mine: .* `owner`",
        expect.exit(1, cluster.moonclave("deploy", folder.path, "--yes", address))
      )
      must("deploy", folder.path, "--yes", "--force")
      write_app(folder, query " ")
      assert.matches("warning +fsm.lua:7: .* `owner`", must("deploy", folder.path, "--yes"))
      must("upgrade", "check")
      must("backup", c.folder .. "/backup")

      write_app(folder, query "AND owner = :owner")
      assert.not_matches("`owner`", must("deploy", folder.path, "--yes"))
      must("rollback", "--yes")
      must("restore", c.folder .. "/backup", "--yes")
    end
  )
end)
