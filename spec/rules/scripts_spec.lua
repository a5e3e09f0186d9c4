-- Each tool in scripts/ is run by something, so that it cannot stop working unnoticed.
--
-- The check reads sources, and runs nothing. A text runs a tool if it has the tool's path outside
-- of comments, titles and messages.
local shell = require "support.shell"

local RELEASING = "scripts/package/RELEASING.md"
local BENCH_SPEC = "spec/system/tools/cli/bench_spec.lua"
local THIS_SPEC = "spec/rules/scripts_spec.lua"

-- Lines that can name a tool without running it.
local IDLE_LINES = {
  "^%s*#",
  "^%s*%-%-",
  "^%s*@?echo [^|&;]*$",
  "^[%s-]*name:",
  "^%s*it%(",
  "^%s*cluster%.it%(",
  "^%s*describe%(",
}

-- Returns the part of a file that can run a tool. In a page, that is the blocks of commands.
local function code_of(path, text)
  if path:find "%.md$" then
    local blocks = {}
    for block in text:gmatch "```sh\n(.-)```" do
      table.insert(blocks, block)
    end
    text = table.concat(blocks)
  end

  local lines = {}
  for line in text:gmatch "[^\n]+" do
    for _, pattern in ipairs(IDLE_LINES) do
      if line:find(pattern) then line = "" end
    end
    line = line:gsub("%s#%s.*", ""):gsub("%s%-%-%s.*", ""):gsub('read[ (]"[^"]*"', "")
    table.insert(lines, line)
  end
  return table.concat(lines, "\n") .. "\n"
end

-- Returns true if the code has this name, and not merely a longer one that begins with it.
local function names(code, name) return code:find(name:gsub("%p", "%%%0") .. "[^%w_./-]") ~= nil end

-- Returns the path of the tool that a file in scripts/ belongs to, if any. A tool is an
-- executable file, or a script at the top of scripts/ or of one of its folders. The other files in
-- a folder of scripts/verify belong to its `run` or `run.lua`, whether or not that exists.
local function tool_of(path, tree)
  local is_script = path:find "%.lua$" or path:find "%.sh$" or path:find "%.py$"
  if tree.executable[path] or is_script and path:find "^scripts/[^/]*/?[^/]+$" then
    return path
  end

  local folder = path:match "^scripts/verify/[^/]+/"
  if not folder then return nil end
  return folder .. (tree.executable[folder .. "run"] and "run" or "run.lua")
end

local function benchmark_of(tool) return tool:match "^scripts/bench/([^/]+)%.lua$" end

-- Returns true if the file `path`, which has this code, runs the tool.
local function runs(path, code, tool)
  local benchmark = benchmark_of(tool)
  if benchmark and path == RELEASING then
    return names(code, "WHAT=" .. benchmark) or names(code, "make " .. benchmark)
  elseif benchmark and path == BENCH_SPEC then
    return code:find('run%(%s*"' .. benchmark .. '"') ~= nil
  elseif benchmark then
    return path:find "^spec/" ~= nil and names(code, tool)
  end

  -- A neighbour may compute the folder, as in "$here/packages".
  local folder, name = tool:match "^(.*)(/.*)"
  return names(code, path:match "^(.*)/" == folder and name or tool)
end

-- Returns the sorted paths of the tools that nothing runs. `tree.texts` has the text of each path,
-- and `tree.executable` is a set of paths.
local function unused_tools(tree)
  local unused, callers = {}, {}
  for path in pairs(tree.texts) do
    local tool = path:find "^scripts/" and tool_of(path, tree)
    if tool then
      unused[tool] = unused[tool] or {}
      if not path:find "%.md$" then table.insert(unused[tool], path) end
    elseif path == RELEASING or not path:find "^scripts/" and not path:find "%.md$" then
      table.insert(callers, path)
    end
  end

  -- The files of a tool join the callers when something runs that tool.
  for _, path in ipairs(callers) do
    local code = code_of(path, tree.texts[path])
    for tool, files in pairs(unused) do
      if runs(path, code, tool) then
        table.move(files, 1, #files, #callers + 1, callers)
        unused[tool] = nil
      end
    end
  end

  local list = {}
  for tool in pairs(unused) do
    table.insert(list, tool)
  end
  table.sort(list)
  return list
end

local function read_tree()
  local tree = { texts = {}, executable = {} }
  local paths = shell.must(
    "find Makefile .ci .github/workflows scripts -type f ! -name '*.png' && "
      .. "grep -rlE --include='*.lua' 'scripts/[a-z]' spec"
  )
  for _, path in ipairs(shell.lines(paths)) do
    if path ~= THIS_SPEC then tree.texts[path] = shell.read(path) end
  end
  for _, path in ipairs(shell.lines(shell.must "find scripts -type f -perm -u+x")) do
    tree.executable[path] = true
  end
  return tree
end

describe("the tools in scripts", function()
  it("are each run by make, a spec, another tool, a workflow or a step of a release", function()
    local list = unused_tools(read_tree())
    local message = "nothing runs these tools:\n  %s\nDelete each, or add it to "
      .. ".github/workflows/scheduled.yml or %s. Add a benchmark to %s."
    assert(#list == 0, message:format(table.concat(list, "\n  "), RELEASING, BENCH_SPEC))
  end)
end)

describe("the search for tools that nothing runs", function()
  local TOOL = "scripts/verify/planted"

  local function search(texts)
    texts[TOOL] = texts[TOOL] or ""
    return unused_tools { texts = texts, executable = { [TOOL] = true } }
  end

  it("accepts each kind of caller", function()
    for path, text in pairs {
      ["Makefile"] = "check:\n\t./" .. TOOL .. " 10",
      ["spec/a_spec.lua"] = ('shell.must "%s"'):format(TOOL),
      [".github/workflows/a.yml"] = "- run: " .. TOOL,
      [RELEASING] = "```sh\n" .. TOOL .. "\n```",
    } do
      assert.same({}, search { [path] = text }, path)
    end
  end)

  it(
    "does not count prose, comments, titles, messages or longer paths",
    function()
      assert.same(
        { TOOL },
        search {
          ["Makefile"] = ("# %s\nhelp:\n\t@echo '%s'\n\t%s-too"):format(TOOL, TOOL, TOOL),
          ["spec/a_spec.lua"] = ('it("%s", function()\n  a() -- %s'):format(TOOL, TOOL),
          ["spec/b_spec.lua"] = ('shell.read "%s"'):format(TOOL),
          ["scripts/README.md"] = "```sh\n" .. TOOL .. "\n```",
          [RELEASING] = "See `" .. TOOL .. "`.",
          [TOOL] = "exec " .. TOOL,
        }
      )
    end
  )

  it("counts another tool only if something runs that one", function()
    local texts = { ["scripts/verify/outer/run.lua"] = ('os.execute "%s"'):format(TOOL) }
    assert.same({ "scripts/verify/outer/run.lua", TOOL }, search(texts))
    texts.Makefile = "check:\n\tlua5.4 scripts/verify/outer/run.lua"
    assert.same({}, search(texts))
  end)

  it(
    "wants a spec or a step of a release for a benchmark, and not just make",
    function()
      assert.same(
        { "scripts/bench/c.lua" },
        search {
          ["scripts/bench/a.lua"] = "",
          ["scripts/bench/b.lua"] = "",
          ["scripts/bench/c.lua"] = "",
          [BENCH_SPEC] = 'run("a", folder, "")',
          [RELEASING] = "```sh\nmake bench WHAT=b\n```",
          ["Makefile"] = "c:\n\tlua5.4 scripts/bench/c.lua\n\t" .. TOOL,
        }
      )
    end
  )
end)
