-- What Tab offers in the REPL while no node responds.
local completion = require "moonclave.cli.repl.completion"
local shell = require "support.shell"
local uv = require "luv"

describe("Tab in the REPL", function()
  local folder

  -- The session has no client, so any request would raise an error.
  local console = {
    session = {
      environment = { config = print },
      style = { width = 60 },
      app_known = { commands = { "impose" }, queries = {} },
    },
    follower = {
      view = function() end,
      members = { { id = "n1" }, { id = "n2" }, { id = "n10" } },
    },
  }

  -- Returns the completed text and the listing. "@" stands for the folder.
  local function tab(text)
    local is_shell = text:find "^\\!" or text:find "^moonclave"
    local path = is_shell and folder.path:gsub(" ", "\\ ") or folder.path
    text = text:gsub("@", path)
    local gone, inserted, listing = completion.complete(console, text, #text)
    text = text:sub(1, #text - gone) .. inserted
    return text:gsub(path:gsub("%p", "%%%0"), "@"), listing
  end

  lazy_setup(function()
    folder = shell.folder()
    local files =
      { "app/fsm.lua", "app/.hidden", "b c", "q'\"$", "e\27\n1", "uè", "ué", "x\255" }
    for i = 1, 250 do
      files[#files + 1] = "many/" .. i
    end
    assert(uv.fs_mkdir(folder.path .. "/app", 448) and uv.fs_mkdir(folder.path .. "/many", 448))
    for _, name in ipairs(files) do
      assert(io.open(folder.path .. "/" .. name, "w")):close()
    end
  end)

  lazy_teardown(function() folder.remove() end)

  -- Each row has the text before the cursor, its completion, and the names that are listed.
  for _, row in ipairs {
    { "help 'member set-v", "help 'member set-voters'" },
    { "\\help rollb", "\\help rollback" },
    { "help impos", "help impose" },
    { "\\us", "\\use " },
    { "\\use n2", "\\use n2" },
    { "\\format j", "\\format json" },
    { "\\watch 1 conf", "\\watch 1 config{" },
    { 'member.remove"n2', 'member.remove"n2"' },
    { 'member.remove "', 'member.remove "n' },
    { 'member.transfer("n1', nil, "n1   n10\n" },
    { 'on("n2', 'on("n2"' },
    { "config{ experimental = true, clients_m", "config{ experimental = true, clients_max = " },
    { "config().settings.clients_m", "config().settings.clients_max" },
    { 'deploy "@/a', 'deploy "@/app/' },
    { 'deploy "@/app/', 'deploy "@/app/fsm.lua"' },
    { 'dofile("@/app/.', 'dofile("@/app/.hidden"' },
    { 'backup "@/b', 'backup "@/b c"' },
    { "shell.restore '@/q", [[shell.restore '@/q\'\"$']] },
    { 'export "@/e', [[export "@/e\27\n1"]] },
    { [[export "@/e\27]], [[export "@/e\27\n1"]] },
    { 'repair.recover "@/x', [[repair.recover "@/x\xff"]] },
    { 'export("f", { secret_file = "@/b', 'export("f", { secret_file = "@/b c"' },
    { 'backup "@/u', nil, "uè  ué\n" },
    { 'backup "@/missing/', nil },
    { 'impose{ file = "@/b', nil },
    { 'print "@/b', nil },
    { "\\i @/b ", "\\i @/b c" },
    { '\\i "@/b', '\\i "@/b c"' },
    { "\\o @/x", nil },
    { "\\attach @/a", "\\attach @/app/" },
    { "\\! cat @/b", "\\! cat @/b\\ c " },
    { "\\! cat @/'b ", "\\! cat @/b\\ c " },
    { "\\! cat <@/q", [[\! cat <@/q\'\"\$ ]] },
    { "\\! cat @/e", "\\! cat @/e\\\27'\n'1 " },
    { "moonclave fail", "moonclave failures " },
    { "moonclave repair rec", "moonclave repair recover " },
    { "moonclave failures timer:x --ret", "moonclave failures timer:x --retry " },
    {
      "moonclave restore --timeout 5 --yes @/b",
      "moonclave restore --timeout 5 --yes @/b\\ c ",
    },
    { "moonclave status --secret-file=@/b", "moonclave status --secret-file=@/b\\ c " },
    { "moonclave sql --consistency s", "moonclave sql --consistency stale " },
    { "moonclave member remove n2", "moonclave member remove n2 " },
    { "moonclave config set clients_m", "moonclave config set clients_max=" },
    { "moonclave nothing --", nil },
  } do
    it(
      ("completes %s"):format(row[1]),
      function() assert.same({ row[2] or row[1], row[3] }, { tab(row[1]) }) end
    )
  end

  it("takes ~/ for the home folder, except in a Lua string", function()
    local home = os.getenv "HOME"
    finally(function() uv.os_setenv("HOME", home or "") end)
    uv.os_setenv("HOME", folder.path)
    assert.equal("\\i ~/app/", (tab "\\i ~/a"))
    assert.equal("\\! ls ~/app/", (tab "\\! ls ~/a"))
    assert.equal('deploy "~/a', (tab 'deploy "~/a'))
  end)

  it("lists control characters as escapes, and only the first of many names", function()
    assert.matches("app/ .*e\\x1b\\n1", (select(2, tab 'backup "@/')))
    assert.matches("\n%.%.%. and 50 more\n$", (select(2, tab 'backup "@/many/')))
  end)
end)
