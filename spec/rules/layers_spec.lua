-- Checks the layers that src/README.md describes: which folder may include which folder or library,
-- that raft and rows link with no library, the order of subfolders, and the rules for text.
local linker = require "support.source.linker"
local order = require "support.source.order"
local read = require "support.shell".read

local BUILD = os.getenv "MOONCLAVE_BUILD" or "build"

-- ---- the rules ----

-- The layers of the five parts, from the bottom. A layer includes only itself, base, and layers
-- before it. If its row has a list of folders, it includes only from those.
local LAYERS = {
  { "base/" },
  { "raft/types/" },
  { "raft/" },

  { "replicated/codecs/", {} },
  { "replicated/request/", { "raft/types/", "replicated/" } },
  { "replicated/state/", {} },
  { "replicated/rows/", { "raft/types/", "replicated/state/" } },
  { "replicated/replica/", { "raft/types/", "replicated/" } },
  { "replicated/vm/", { "replicated/codecs/", "replicated/state/" } },
  { "replicated/fsm/", { "replicated/" } },

  { "node/protocol/", { "raft/types/", "replicated/codecs/", "replicated/request/" } },
  { "node/secure/", { "replicated/request/" } },
  { "node/net/", { "raft/types/", "node/secure/" } },
  { "node/store/", { "raft/types/" } },
  { "node/tables/control/", { "replicated/rows/" } },
  {
    "node/tables/",
    {
      "replicated/codecs/",
      "replicated/request/",
      "replicated/rows/",
      "node/store/",
      "node/tables/",
    },
  },
  { "node/script/", { "replicated/", "node/secure/" } },
  {
    "node/host/",
    {
      "raft/",
      "replicated/request/",
      "replicated/state/",
      "replicated/rows/",
      "replicated/replica/",
      "node/tables/control/",
    },
  },
  { "node/server/" },
  { "node/worker/" },
  { "node/process/" },

  { "tools/sim/", { "raft/", "replicated/", "node/tables/", "node/script/", "node/host/" } },
  { "tools/bindings/" },
  { "tools/cli/" },

  { "main.c", { "tools/cli/" } },
  { "native/" }, -- in spec/support
}

-- Other layers include only these headers of a server, a worker or a process. None of them shows
-- the struct of its layer, or a connection.
local PUBLIC_HEADERS = {
  ["node/server/"] = {
    "server.h",
    "app_errors.h",
    "auth.h",
    "events.h",
    "operations.h",
    "pending.h",
    "http/exchange.h",
  },
  ["node/worker/"] = { "pool.h", "link.h" },
  ["node/process/"] = { "node.h", "memory_limit.h", "disk/snapshot_thread.h" },
}

-- Which files may include a library's header, by the beginnings of their paths.
local WITH_LUA =
  { "replicated/vm/", "replicated/fsm/", "node/script/", "tools/bindings/", "native/" }
local LIBRARIES = {
  ["sqlite3.h"] = {
    "node/store/",
    "node/tables/",
    "tools/sim/disk/vfs",
    "tools/bindings/database.c",
  },
  ["lua.h"] = WITH_LUA,
  ["lauxlib.h"] = WITH_LUA,
  ["lualib.h"] = WITH_LUA,
  ["luaconf.h"] = WITH_LUA,
  ["uv.h"] = { "node/net/", "node/process/", "node/server/", "node/worker/", "tools/cli/" },
  ["msgpack.h"] = { "base/msgpack/write.c" },
  ["xxhash.h"] = { "base/hash.c" },
  ["simdjson.h"] = { "replicated/codecs/json_tokens.cpp" },
  ["mpfr.h"] = { "replicated/vm/sandbox/numbers.c" },
  ["cmark-gfm-core-extensions.h"] = { "tools/bindings/cmark.c" },
  ["cmark-gfm.h"] = { "tools/bindings/cmark.c" },
  ["csv.h"] = { "tools/bindings/cells/csv.c" },
  ["curl/curl.h"] = { "node/worker/http_client.c" },
  ["zlib.h"] = { "node/protocol/http/parser.c" },
  ["http_parser.h"] = { "node/protocol/http/parser.c" },
  ["llhttp.h"] = { "node/protocol/http/parser.c" },
}
local LIBRARY_FOLDERS = {
  ["openssl/"] = { "node/secure/", "replicated/codecs/" },
  ["msgpack/"] = { "base/msgpack/write.c" },
}

-- The C library, as far as it neither waits nor touches the world.
local PLAIN = {}
for name in
  (
    "assert ctype errno float inttypes limits math stdarg stdckdint stddef "
    .. "stdatomic stdint stdio stdlib "
    .. "string strings"
  ):gmatch "%S+"
do
  PLAIN[name .. ".h"] = true
end
-- The same for C++.
for name in ("cassert charconv clocale cmath cstdio cstdlib cstring new string"):gmatch "%S+" do
  PLAIN[name] = true
end
-- These folders do no I/O themselves, and include no other header of the system.
local PURE = {
  "raft/",
  "replicated/codecs/json",
  "replicated/request/",
  "replicated/state/",
  "replicated/rows/",
  "replicated/replica/",
  "node/protocol/",
  "node/tables/control/",
  "node/host/",
}
-- The other folders may also include these headers.
local SYSTEM = {}
for name in
  (
    "arpa/inet dirent dlfcn fcntl fnmatch ftw getopt glob grp iconv libgen link locale malloc "
    .. "linux/filter linux/fs linux/magic linux/sock_diag netdb netinet/in "
    .. "poll pthread pwd setjmp signal spawn sys/epoll sys/file sys/ioctl "
    .. "sys/mman sys/prctl sys/queue "
    .. "sys/random sys/vfs netinet/tcp sched sys/platform/x86 "
    .. "sys/resource sys/socket sys/stat sys/statvfs sys/time sys/types sys/uio sys/un "
    .. "sys/utsname sys/wait termios "
    .. "threads time unistd wchar"
  ):gmatch "%S+"
do
  SYSTEM[name .. ".h"] = true
end

local CODE_COLUMNS_MAX, SCRIPT_COLUMNS_MAX = 100, 120
local UNFINISHED = { "TO" .. "DO", "FIX" .. "ME", "XX" .. "X", "HA" .. "CK" }

-- ---- reading ----

local function lines_of(command)
  local pipe = assert(io.popen(command))
  local list = {}
  for line in pipe:lines() do
    list[#list + 1] = line
  end
  pipe:close()
  return list
end

local function begins_with_any(text, beginnings)
  for _, beginning in ipairs(beginnings) do
    if text:sub(1, #beginning) == beginning then return true end
  end
  return false
end

local function contains(list, value)
  for _, one in ipairs(list) do
    if one == value then return true end
  end
  return false
end

-- ---- checking ----

-- Returns the position of a file's layer in LAYERS, and the fields of that row.
local function layer_of(file)
  for position, row in ipairs(LAYERS) do
    if begins_with_any(file, { row[1] }) then return position, row[1], row[2] end
  end
end

local function layer_objection(file, header)
  local position, layer, allowed = layer_of(file)
  local other_position, other = layer_of(header)
  if not layer then return "is in a folder that the table does not have" end
  if not other then return "does not name its folder" end
  if other == layer or other == "base/" then return order.objection(file, header) end

  local public = PUBLIC_HEADERS[other]
  if other_position > position or allowed and not begins_with_any(header, allowed) then
    return layer .. " may not include " .. other
  elseif public and not contains(public, header:sub(#other + 1)) then
    return "is private to " .. other
  end
end

-- Why `file` (its path under src/ or spec/support/) may not include `header`; nil when it may.
local function objection(file, bracket, header)
  if bracket == '"' then return layer_objection(file, header) end

  local allowed = LIBRARIES[header]
  for beginning, files in pairs(LIBRARY_FOLDERS) do
    if header:sub(1, #beginning) == beginning then allowed = files end
  end
  if allowed then
    return not begins_with_any(file, allowed)
        and "may only be included by: " .. table.concat(allowed, ", ")
      or nil
  end
  if PLAIN[header] or (SYSTEM[header] and not begins_with_any(file, PURE)) then return nil end
  if SYSTEM[header] then return "this layer does no I/O" end
  return "is a library that the table does not have"
end

local function below_root(path) return (path:gsub("^src/", ""):gsub("^spec/support/", "")) end

-- A list of what a file's includes do against the rules.
local function include_objections(path, text)
  local list, number = {}, 0
  for line in (text .. "\n"):gmatch "(.-)\n" do
    number = number + 1
    local bracket, header = line:match '^%s*#%s*include%s*([<"])([^>"]+)[>"]'
    local why = header and objection(below_root(path), bracket, header)
    if why then list[#list + 1] = string.format("%s:%d: %s: %s", path, number, header, why) end
  end
  return list
end

-- Returns whether a line is a row of an X macro, a field whose key is a string, or an annotation
-- for the language server. These may be wider than the limit, and so may lines in long strings.
local function cannot_be_wrapped(line)
  return line:find "^%s+X%(" or line:find "^%s*%[[\"']" or line:find "^%s*%-%-%-@"
end

-- Returns a list of the places where a file breaks the rules for text.
local function text_objections(path, text)
  local list, number = {}, 0
  local is_code = path:find "%.[ch]$" or path:find "%.cpp$" or path:find "%.lua$"
  local columns_max = is_code and CODE_COLUMNS_MAX or SCRIPT_COLUMNS_MAX
  local closing -- the bracket that ends the long string which is open at this line
  local function object(what) list[#list + 1] = string.format("%s:%d: %s", path, number, what) end
  if #text > 0 and text:sub(-1) ~= "\n" then object "no newline at the end" end
  for line in text:gmatch "([^\n]*)\n" do
    number = number + 1
    if line:find "\t" then object "a tab" end
    if line:find "\r" then object "a carriage return" end
    if line:find("[ \t]", -1) then object "spaces at the end" end
    local opening = path:find "%.lua$" and not closing and line:match "%[(=*)%["
    local is_data = closing or opening or cannot_be_wrapped(line)
    closing = opening and "]" .. opening .. "]" or closing
    if closing and line:find(closing, 1, true) then closing = nil end
    local columns = utf8.len(line)
    if not columns or (columns > columns_max and not is_data) then
      object("more than " .. columns_max .. " columns")
    end
    for _, word in ipairs(UNFINISHED) do
      if line:find(word, 1, true) and line:find("%f[%w]" .. word .. "%f[%W]") then
        object("unfinished: " .. word)
      end
    end
  end
  return list
end

-- What C files also owe: a purpose at the top and, in headers, a guard named after the path.
local function c_objections(path, text)
  local list = {}
  if text:sub(1, 2) ~= "/*" then
    list[#list + 1] = path .. ": does not open with its purpose"
  end
  if path:match "%.h$" then
    local guard = "MOONCLAVE_" .. below_root(path):upper():gsub("[^%w]", "_")
    if not text:find("\n#ifndef " .. guard .. "\n#define " .. guard .. "\n", 1, true) then
      list[#list + 1] = path .. ": no include guard " .. guard
    end
  end
  return list
end

-- nm's "U" names that none of the defined ones nor the C library answers.
local LIBC = {}
for name in
  (
    "memcpy memmove memset memcmp bcmp memchr strlen strcmp strncmp strchr strrchr strnlen "
    .. "qsort snprintf "
    .. "vsnprintf abort __assert_fail __assert_rtn __stack_chk_fail __memcpy_chk "
    .. "__memmove_chk __memset_chk "
    .. "__snprintf_chk __vsnprintf_chk _GLOBAL_OFFSET_TABLE_"
  ):gmatch "%S+"
do
  LIBC[name] = true
end

local function foreign_symbols(undefined, defined)
  local list = {}
  for _, name in ipairs(undefined) do
    local instrument =
      begins_with_any(name, { "__asan_", "__ubsan_", "__sanitizer_", "__tsan_", "__gcov_" })
    if not defined[name] and not LIBC[name] and not instrument then list[#list + 1] = name end
  end
  return list
end

local function report(list) return "\n  " .. table.concat(list, "\n  ") end

local SOURCES = lines_of "find src spec/support/native -name '*.[ch]' -o -name '*.cpp' | sort"

describe("the layers", function()
  it("include only what their line in the table names, also of libraries", function()
    assert.is_true(#SOURCES > 30, "no sources found: run from the top of the tree")
    local list = {}
    for _, path in ipairs(SOURCES) do
      for _, one in ipairs(include_objections(path, read(path))) do
        list[#list + 1] = one
      end
    end
    assert(#list == 0, report(list))
  end)

  it("lie in five parts", function()
    local parts = lines_of "find src/*/ -name '*.[ch]' | cut -d/ -f2 | sort -u"
    assert.same({ "base", "node", "raft", "replicated", "tools" }, parts)
  end)

  it("each have a README, and so does each part", function()
    local folders =
      lines_of "ls -d src/*/ src/replicated/*/ src/node/*/ src/tools/*/ spec/support/native/"
    for _, folder in ipairs(folders) do
      assert(#read(folder .. "README.md") >= 200, folder .. "README.md says nothing")
    end
  end)

  it("open every C file with its purpose, and guard every header", function()
    local list = {}
    for _, path in ipairs(SOURCES) do
      for _, one in ipairs(c_objections(path, read(path))) do
        list[#list + 1] = one
      end
    end
    assert(#list == 0, report(list))
  end)
end)

local function objects_of(folder)
  local list = lines_of(("find src/%s -name '*.c'"):format(folder))
  for i, path in ipairs(list) do
    list[i] = ("%s/%s.o"):format(BUILD, path:match "^src/(.*)%.c$")
  end
  return list
end

describe("the objects of raft, rows, the replica and the control of the SQL file", function()
  local objects = {}
  for _, folder in ipairs {
    "raft",
    "replicated/rows",
    "replicated/replica",
    "node/tables/control",
  } do
    local own = objects_of(folder)
    table.move(own, 1, #own, #objects + 1, objects)
  end

  it("are all built", function()
    assert(#objects > 0, "no sources found: run from the top of the tree")
    for _, object in ipairs(objects) do
      assert(io.open(object)):close()
    end
  end)

  -- `defined` is the set of further names that the folder may use.
  local function assert_needs_only(folder, others, defined)
    for _, other in ipairs { folder, table.unpack(others) } do
      for _, line in
        ipairs(lines_of("nm --defined-only " .. table.concat(objects_of(other), " ")))
      do
        local name = line:match "^%x+ [A-Z] (%S+)"
        if name then defined[name] = true end
      end
    end
    assert.is_true(defined.error_set and defined.hash_bytes)
    local list = {}
    for _, object in ipairs(objects_of(folder)) do
      local undefined = {}
      for _, line in ipairs(lines_of("nm -u " .. object)) do
        undefined[#undefined + 1] = line:match "^%s+[Uwv] (%S+)"
      end
      for _, name in ipairs(foreign_symbols(undefined, defined)) do
        list[#list + 1] = object .. ": " .. name
      end
    end
    assert(#list == 0, report(list))
  end

  it("need nothing but the layers below them, and a few pure functions of C", function()
    assert_needs_only("raft", { "base" }, {})
    assert_needs_only("replicated/rows", { "base", "replicated/state" }, { floor = true })
    assert_needs_only(
      "node/tables/control",
      { "base", "replicated/state", "replicated/rows" },
      { floor = true }
    )
    assert_needs_only(
      "replicated/replica",
      { "base", "raft/types", "replicated/state", "replicated/request" },
      { strtoull = true }
    )
  end)

  it("keep no variables of their own", function()
    local list = {}
    for _, object in ipairs(objects) do
      local lines = lines_of("nm --format=sysv --defined-only " .. object)
      local instrumented = false
      for _, line in ipairs(lines) do
        instrumented = instrumented or line:find("__asan", 1, true)
      end
      for _, line in ipairs(lines) do
        local name, section = line:match "^(%S+)%s*|.*|(%S+)%s*$"
        if not instrumented and contains({ ".data", ".bss", ".tbss", ".tdata" }, section) then
          list[#list + 1] = object .. ": " .. name .. " in " .. section
        end
      end
    end
    assert(#list == 0, report(list))
  end)
end)

describe("the replicated code", function()
  local replicated
  setup(
    function() replicated = linker.reach(BUILD, "src/replicated/replica src/replicated/fsm") end
  )

  local FROZEN = { "src/replicated/", "src/base/", "src/raft/types/" }

  it("lies only in replicated, base and raft/types, by its symbols and includes", function()
    local list = {}
    for _, path in ipairs(replicated) do
      if not begins_with_any(path, FROZEN) then list[#list + 1] = path end
    end
    assert(#list == 0, report(list))
  end)

  it("fills those folders, except for the files that the READMEs name", function()
    local list = {}
    for _, path in ipairs(SOURCES) do
      local is_candidate = begins_with_any(path, FROZEN) and not path:find "%.h$"
      if is_candidate and not contains(replicated, path) then list[#list + 1] = path end
    end
    assert.same({
      "src/base/histogram.c",
      "src/base/release.c",
      "src/base/shares.c",
      "src/base/uri.c",
      "src/replicated/state/clone.c",
    }, list)
  end)

  it("uses none of the local facilities of base in src/replicated/replica", function()
    local list = {}
    local LOCAL = { "src/base/log.c", "src/base/random.c", "src/base/shares.c" }
    for _, one in ipairs(linker.references(BUILD, "src/replicated/replica src/base")) do
      if one.from:find "^src/replicated/replica/" and contains(LOCAL, one.to) then
        list[#list + 1] = one.from .. " uses " .. one.symbol
      end
    end
    assert(#list == 0, report(list))
  end)

  it("reads no setting of a node", function()
    local is_local, list = {}, {}
    for name in read("src/base/settings/settings.h"):gmatch 'X%(([%l_]+),[^\n]-", NODE,' do
      is_local[name] = true
    end
    assert.is_true(is_local.heartbeat_ms and not is_local.sessions_max)
    for _, path in ipairs(replicated) do
      for name in read(path):gmatch "settings[.%->]+([%l_]+)" do
        if is_local[name] and not path:find "^src/base/settings/" then
          list[#list + 1] = path .. ": " .. name
        end
      end
    end
    assert(#list == 0, report(list))
  end)
end)

for _, folder in ipairs(order.FOLDERS) do
  describe("the objects of src/" .. folder.path, function()
    local references
    setup(function()
      references = order.references(BUILD, folder)
      assert(#references > 100, "nm has found too few references between the files")
    end)

    it("use only their own topic and those before it", function()
      local list = order.upward(references)
      assert(#list == 0, report(list))
    end)

    if folder.cycle_max then
      it(("form no cycle of more than %d files"):format(folder.cycle_max), function()
        local cycle = order.largest_cycle(references)
        assert(#cycle <= folder.cycle_max, report(cycle))
      end)
    end
  end)
end

describe("the objects of the whole program", function()
  it(("form no cycle of more than %d files"):format(order.CYCLE_MAX), function()
    local references = order.references(BUILD)
    local crosses_folders = false
    for _, one in ipairs(references) do
      crosses_folders = crosses_folders or one.from == "main.c" and one.to:find "^tools/cli/"
    end
    assert(crosses_folders, "nm has not found the reference from main.c to src/tools/cli")
    local cycle = order.largest_cycle(references)
    local message = "these %d files all use each other, directly or not:%s"
    assert(#cycle <= order.CYCLE_MAX, message:format(#cycle, report(cycle)))
  end)
end)

describe("the rules for text", function()
  it("hold in every file: no tabs, no spaces at ends, no unfinished words", function()
    local list = {}
    local found =
      lines_of [[find src lua examples spec -type f \( -name '*.[ch]' -o -name '*.cpp' -o -name '*.lua' \) | sort]]
    for _, path in
      ipairs(
        lines_of "find scripts .ci examples/*/spec -type f ! -name '*.md' ! -name '*.png' | sort"
      )
    do
      found[#found + 1] = path
    end
    for _, path in ipairs(found) do
      for _, one in ipairs(text_objections(path, read(path))) do
        list[#list + 1] = one
      end
    end
    assert(#list == 0, report(list))
  end)

  it("reject a build without assertions", function()
    local output =
      lines_of "cc -DNDEBUG -Isrc -fsyntax-only src/base/error.c 2>&1 || echo failed"
    assert.matches("remove %-DNDEBUG.*failed$", table.concat(output, "\n"))
  end)
end)

-- A checker that finds nothing proves nothing: each rule is shown something made up that breaks it.
describe("the checker itself", function()
  local function objects_to(file, line)
    return include_objections("src/" .. file, "/* x */\n" .. line .. "\n")[1]
  end

  it("objects to includes across the layers", function()
    assert.equal(
      "src/raft/raft.c:2: node/store/store.h: raft/ may not include node/store/",
      objects_to("raft/raft.c", '  #  include "node/store/store.h"')
    )
    for _, row in ipairs {
      { "base/x.c", "raft/types/types.h", "may not include" },
      { "raft/types/x.c", "raft/raft.h", "may not include" },
      { "raft/x.c", "node/host/host.h", "may not include" },
      { "replicated/replica/x.c", "raft/raft.h", "may not include" },
      { "replicated/replica/x.c", "replicated/fsm/fsm.h", "may not include" },
      { "replicated/replica/x.c", "node/host/core/core.h", "may not include" },
      { "replicated/fsm/x.c", "raft/types/types.h", "may not include" },
      { "replicated/codecs/x.c", "node/secure/tls.h", "may not include" },
      { "node/protocol/x.c", "raft/raft.h", "may not include" },
      { "node/store/x.c", "node/protocol/wire/wire.h", "may not include" },
      { "node/host/x.c", "replicated/fsm/fsm.h", "may not include" },
      { "node/host/x.c", "node/tables/tables.h", "may not include" },
      { "node/server/x.c", "node/worker/pool.h", "may not include" },
      { "node/worker/x.c", "node/process/node.h", "may not include" },
      { "node/process/x.c", "tools/sim/sim.h", "may not include" },
      { "tools/sim/x.c", "node/protocol/wire/wire.h", "may not include" },
      { "tools/bindings/x.c", "native/mutants.h", "may not include" },
      { "main.c", "node/process/node.h", "may not include" },
      { "node/process/x.c", "node/server/internal.h", "is private" },
      { "tools/bindings/x.c", "node/process/disk/log_thread.h", "is private" },
      { "node/host/core/x.c", "node/host/entries/entries.h", "later in the order" },
      { "node/host/host.h", "node/host/core/core.h", "later in the order" },
      { "replicated/fsm/calls/x.c", "replicated/fsm/sql/sql.h", "later in the order" },
      { "node/host/sql/x.c", "node/host/members/internal.h", "another topic" },
      { "node/host/sql/x.c", "node/host/internal.h", "another topic" },
      { "replicated/fsm/sql/x.c", "replicated/fsm/handles/internal.h", "another topic" },
      { "base/msgpack/x.c", "mp.h", "does not name its folder" },
      { "attic/x.c", "base/error.h", "the table does not have" },
    } do
      local why = objects_to(row[1], ('#include "%s"'):format(row[2]))
      assert.matches(row[3], why or "nothing", 1, true)
    end
  end)

  it("objects to libraries in the wrong file, and to unknown libraries", function()
    for _, row in ipairs {
      { "node/host/host.c", "#include <sqlite3.h>" },
      { "node/process/node.c", "#include <lua.h>" },
      { "node/store/store.c", "#include <uv.h>" },
      { "replicated/request/request.c", "#include <msgpack.h>" },
      { "replicated/request/request.c", "#include <msgpack/pack.h>" },
      { "raft/types/entry.c", "#include <xxhash.h>" },
      { "node/protocol/http/parser.c", "#include <simdjson.h>" },
      { "replicated/codecs/json.c", "#include <http_parser.h>" },
      { "node/process/node.c", "#include <openssl/ssl.h>" },
      { "tools/sim/world/world.c", "#include <sqlite3.h>" },
    } do
      assert.matches(
        "may only be included by",
        objects_to(row[1], row[2]) or "nothing",
        1,
        true
      )
    end
    assert.matches(
      "the table does not have",
      objects_to("base/msgpack/write.c", "#include <yaml.h>"),
      1,
      true
    )
    assert.matches("does no I/O", objects_to("raft/raft.c", "#include <unistd.h>"), 1, true)
    assert.matches("does no I/O", objects_to("node/host/host.c", "#include <time.h>"), 1, true)
  end)

  it("does not object to what is allowed", function()
    for _, row in ipairs {
      { "raft/raft.c", '#include "base/error.h"' },
      { "raft/raft.c", '#include "raft/types/types.h"' },
      { "node/protocol/wire/wire.c", '#include "raft/types/entry.h"' },
      { "node/store/store.c", "#include <sqlite3.h>" },
      { "base/hash.c", "#include <xxhash.h>" },
      { "base/log.c", "#include <time.h>" },
      { "tools/bindings/tty.c", "#include <lua.h>" },
      { "tools/bindings/x.c", '#include "tools/sim/sim.h"' },
      { "native/x.c", '#include "node/process/disk/snapshot_thread.h"' },
      { "raft/raft.c", "#include <string.h>" },
      { "raft/raft.c", '// "node/store/store.h"' },
      { "main.c", '#include "tools/cli/cli.h"' },
      { "node/host/host.c", '#include "node/host/core/core.h"' },
    } do
      assert.is_nil(objects_to(row[1], row[2]))
    end
  end)

  it(
    "objects to foreign symbols and not to the known ones",
    function()
      assert.same(
        { "malloc", "time" },
        foreign_symbols(
          { "memcpy", "malloc", "raft_new", "time", "__asan_init" },
          { raft_new = true }
        )
      )
    end
  )

  it("finds the upward references and the largest cycle among the host's files", function()
    local references = {
      { from = "node/host/host.c", to = "node/host/members/a.c", symbol = "a" },
      { from = "node/host/members/a.c", to = "node/host/entries/b.c", symbol = "b" },
      { from = "node/host/entries/b.c", to = "node/host/entries/c.c", symbol = "c" },
      { from = "node/host/entries/c.c", to = "node/host/members/a.c", symbol = "a" },
      { from = "node/host/entries/c.c", to = "node/host/event.c", symbol = "s" },
      { from = "node/host/requests/d.c", to = "node/host/host.c", symbol = "h" },
      { from = "node/host/host.c", to = "node/host/requests/d.c", symbol = "d" },
    }
    assert.same({
      "node/host/entries/c.c uses a of node/host/members/a.c",
      "node/host/requests/d.c uses h of node/host/host.c",
    }, order.upward(references))
    assert.same(
      { "node/host/entries/b.c", "node/host/entries/c.c", "node/host/members/a.c" },
      order.largest_cycle(references)
    )
    assert.error_matches(
      function() order.objection("node/host/attic/x.c", "node/host/core/core.c") end,
      "the order of topics does not have"
    )
  end)

  it("objects to badly formatted text, and says where", function()
    for _, row in ipairs {
      { "a\n\tb\n", "x.c:2: a tab" },
      { "a \n", "x.c:1: spaces at the end" },
      { "a\r\n", "x.c:1: a carriage return" },
      { "// " .. UNFINISHED[1] .. " later\n", "x.c:1: unfinished: TO" },
      { "/* " .. UNFINISHED[2] .. ": */\n", "x.c:1: unfinished: FIX" },
      { "a", "no newline at the end" },
      { ("x"):rep(101) .. "\n", "x.c:1: more than 100 columns" },
      { "\xff\n", "columns" },
    } do
      assert.matches(row[2], report(text_objections("x.c", row[1])), 1, true)
    end
    assert.same({}, text_objections("x.c", "    X(" .. ("x"):rep(200) .. ")\n"))
    local longest = ("é"):rep(100) .. "\n"
    assert.same(
      {},
      text_objections("x.c", longest .. 'mkstemp("aXXXXXX")\n' .. UNFINISHED[1] .. "S\n")
    )
  end)

  it("objects to C files without purpose or guard", function()
    assert.matches("purpose", report(c_objections("src/base/x.c", "#include <a.h>\n")), 1, true)
    local unguarded = "/* x */\n#ifndef X\n#define X\n"
    assert.matches(
      "MOONCLAVE_BASE_X_H",
      report(c_objections("src/base/x.h", unguarded)),
      1,
      true
    )
    assert.matches(
      "MOONCLAVE_NATIVE_X_H",
      report(c_objections("spec/support/native/x.h", unguarded)),
      1,
      true
    )
    assert.same(
      {},
      c_objections(
        "src/base/x.h",
        "/* x */\n#ifndef MOONCLAVE_BASE_X_H\n#define MOONCLAVE_BASE_X_H\n"
      )
    )
  end)
end)
