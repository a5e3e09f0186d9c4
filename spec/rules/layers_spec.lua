-- Checks the layers that src/README.md describes: which folder may include which folder or library,
-- that raft and rows link with no library, the order of subfolders, and the rules for text.
local linker = require "support.source.linker"
local order = require "support.source.order"
local read = require "support.shell".read

local BUILD = os.getenv "MOONCLAVE_BUILD" or "build"

-- ---- the rules ----

local RAFT_TYPES = {
  "raft/types/types.h",
  "raft/types/entry.h",
  "raft/types/configuration.h",
  "raft/types/snapshot_meta.h",
  "raft/types/identity.h",
}
local BELOW = {
  "base",
  "raft",
  "state",
  "rows",
  "replica",
  "protocol",
  "store",
  "secure",
  "net",
  "script",
  "host",
}

-- The public headers of server/. None of them shows struct server or a connection.
local SERVER_AND_BELOW = {
  "node/server/server.h",
  "node/server/app_errors.h",
  "node/server/auth.h",
  "node/server/events.h",
  "node/server/pending.h",
  "node/server/http/exchange.h",
  table.unpack(BELOW),
}

-- What a folder includes besides itself: folders, or single headers.
local MAY_INCLUDE = {
  base = {},
  raft = { "base" },
  state = { "base" },
  rows = { "state", "base", "raft/types/identity.h" },
  protocol = {
    "base",
    "replicated/codecs/base64.h",
    "replicated/codecs/digests.h",
    "replicated/request/access.h",
    "raft/types/provenance.h",
    table.unpack(RAFT_TYPES),
  },
  store = { "base", "rows", "replicated/request/request.h", table.unpack(RAFT_TYPES) },
  net = { "secure", "base", "raft/types/identity.h" },
  secure = { "base", "raft/types/provenance.h" },
  script = {
    "rows",
    "state",
    "base",
    "replicated/codecs/digests.h",
    "node/secure/crypto.h",
    "replicated/codecs/base64.h",
    "replicated/request/access.h",
    "replicated/codecs/json.h",
    "replicated/request/request.h",
    "replicated/request/import.h",
    "replicated/replica/machine.h",
  },
  replica = {
    "state",
    "base",
    "rows",
    "replicated/request/request.h",
    "replicated/request/import.h",
    "raft/types/provenance.h",
    table.unpack(RAFT_TYPES),
  },
  host = {
    "replica",
    "rows",
    "raft",
    "state",
    "base",
    "replicated/request/request.h",
    "replicated/request/import.h",
    "replicated/request/access.h",
  },
  sim = {
    "host",
    "replica",
    "store",
    "script",
    "rows",
    "raft",
    "state",
    "base",
    "replicated/request/request.h",
  },
  server = BELOW,
  worker = {
    "node/server/app_errors.h",
    "node/server/operations.h",
    table.unpack(SERVER_AND_BELOW),
  },
  node = { "node/worker/pool.h", table.unpack(SERVER_AND_BELOW) },
  bindings = {
    "sim",
    "node/server/operations.h",
    "node/worker/link.h",
    table.unpack(SERVER_AND_BELOW),
  },
  cli = { "node", "node/worker/pool.h", "bindings", "sim", table.unpack(BELOW) },
  ["main.c"] = { "cli", "base" },
  native = {
    "bindings",
    "sim",
    "node/process/memory_limit.h",
    "node/process/disk/log_thread.h",
    "node/process/disk/snapshot_thread.h",
    table.unpack(BELOW),
  },
}

-- Which files may include a library's header, by the beginnings of their paths.
local LIBRARIES = {
  ["sqlite3.h"] = { "store/", "sim/disk/vfs" },
  ["lua.h"] = { "script/", "bindings/", "native/" },
  ["lauxlib.h"] = { "script/", "bindings/", "native/" },
  ["lualib.h"] = { "script/", "bindings/", "native/" },
  ["luaconf.h"] = { "script/", "bindings/", "native/" },
  ["uv.h"] = { "net/", "node/", "server/", "worker/", "cli/" },
  ["msgpack.h"] = { "base/msgpack/write.c" },
  ["xxhash.h"] = { "base/hash.c" },
  ["simdjson.h"] = { "replicated/codecs/json_tokens.cpp" },
  ["mpfr.h"] = { "replicated/vm/sandbox/numbers.c" },
  ["curl/curl.h"] = { "node/worker/http_client.c" },
  ["zlib.h"] = { "node/protocol/http/parser.c" },
  ["http_parser.h"] = { "node/protocol/http/parser.c" },
  ["llhttp.h"] = { "node/protocol/http/parser.c" },
}
local LIBRARY_FOLDERS = {
  ["openssl/"] = { "secure/" },
  ["msgpack/"] = { "base/msgpack/write.c" },
}

-- The C library, as far as it neither waits nor touches the world.
local PLAIN = {}
for name in
  (
    "assert ctype errno float inttypes limits math stdalign stdarg stdbool stddef "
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
local PURE =
  { raft = true, state = true, rows = true, replica = true, protocol = true, host = true }
-- The other folders may also include these headers.
local SYSTEM = {}
for name in
  (
    "arpa/inet dirent dlfcn fcntl fnmatch ftw getopt glob grp libgen link locale malloc "
    .. "linux/fs linux/magic netdb netinet/in "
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

-- Why `file` (its path under src/ or spec/support/) may not include `header`; nil when it may.
local function objection(file, bracket, header)
  local folder = file:match "^([^/]+)/" or file
  local own = header:match "^([^/]+)/"
  if bracket == '"' then
    if not own then return "does not name its folder" end
    if not MAY_INCLUDE[folder] then return "is in a folder that the table does not have" end
    local why = order.objection(file, header)
    if why then return why end
    if
      own == folder
      or contains(MAY_INCLUDE[folder], own)
      or contains(MAY_INCLUDE[folder], header)
    then
      return nil
    end
    return folder .. " may not include " .. own
  end
  local allowed = LIBRARIES[header]
  for beginning, files in pairs(LIBRARY_FOLDERS) do
    if header:sub(1, #beginning) == beginning then allowed = files end
  end
  if allowed then
    return not begins_with_any(file, allowed)
        and "may only be included by: " .. table.concat(allowed, ", ")
      or nil
  end
  if PLAIN[header] or (SYSTEM[header] and not PURE[folder]) then return nil end
  if SYSTEM[header] then return folder .. " does no I/O" end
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
    "memcpy memmove memset memcmp memchr strlen strcmp strncmp strchr strrchr strnlen "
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

  it("each have a README in their top folder", function()
    local folders = {}
    for _, path in ipairs(SOURCES) do
      folders[path:match "^(src/%a+)/" or path:match "^spec/support/native" or "src"] = true
    end
    folders["src"] = nil
    local list = {}
    for folder in pairs(folders) do
      local readme = io.open(folder .. "/README.md")
      local text = readme and readme:read "a" or ""
      if readme then readme:close() end
      if #text < 200 then
        list[#list + 1] = folder .. "/README.md is missing or says nothing"
      end
    end
    assert(#list == 0, report(list))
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
  return lines_of(("find %s/%s -name '*.o'"):format(BUILD, folder))
end

describe("the objects of raft, rows and replica", function()
  local objects = {}
  for _, folder in ipairs { "raft", "rows", "replica" } do
    local own = objects_of(folder)
    table.move(own, 1, #own, #objects + 1, objects)
  end

  it("are all built", function()
    assert(#objects > 0, "no objects in " .. BUILD .. "/raft: build first")
    for _, path in ipairs(SOURCES) do
      local name = path:match "^src/(.*)%.c$"
      if
        name and begins_with_any(name, { "raft/", "rows/", "replica/", "state/", "base/" })
      then
        local file = io.open(BUILD .. "/" .. name .. ".o")
        assert(file, BUILD .. "/" .. name .. ".o is missing")
        file:close()
      end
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
    assert_needs_only("rows", { "base", "state" }, { floor = true })
    assert_needs_only(
      "replica",
      { "base", "state", "raft", "protocol" },
      { strtoull = true, access_user_owner = true }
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

  it("neither includes nor links to any file of the host or of a node", function()
    local list = {}
    for _, path in ipairs(replicated) do
      if
        begins_with_any(
          path,
          { "src/node/host/", "src/node/process/", "src/node/server/", "src/node/store/" }
        )
      then
        list[#list + 1] = path
      end
    end
    assert(#list == 0, report(list))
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
      crosses_folders = crosses_folders or one.from == "main.c" and one.to:find "^cli/"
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
    for _, row in ipairs {
      {
        "raft/raft.c",
        '#include "node/store/store.h"',
        "src/raft/raft.c:2: node/store/store.h: raft may not include store",
      },
      { "raft/raft.c", '#include "node/host/host.h"', "raft may not include host" },
      { "base/msgpack/write.c", '#include "raft/types/types.h"', "base may not include raft" },
      {
        "node/protocol/wire/wire.c",
        '#include "raft/raft.h"',
        "protocol may not include raft",
      },
      { "node/store/store.c", '  #  include "raft/raft.h"', "store may not include raft" },
      {
        "node/store/store.c",
        '#include "node/protocol/wire/wire.h"',
        "store may not include protocol",
      },
      { "node/host/host.c", '#include "replicated/fsm/fsm.h"', "host may not include script" },
      {
        "replicated/fsm/fsm.c",
        '#include "raft/types/types.h"',
        "script may not include raft",
      },
      {
        "replicated/codecs/json.c",
        '#include "node/secure/tls.h"',
        "protocol may not include secure",
      },
      {
        "tools/sim/sim.c",
        '#include "node/protocol/wire/wire.h"',
        "sim may not include protocol",
      },
      { "node/process/node.c", '#include "tools/sim/sim.h"', "node may not include sim" },
      {
        "node/process/node.c",
        '#include "node/server/internal.h"',
        "node may not include server",
      },
      {
        "node/server/rpc.c",
        '#include "node/process/internal.h"',
        "server may not include node",
      },
      { "node/server/rpc.c", '#include "node/worker/pool.h"', "server may not include worker" },
      { "node/worker/pool.c", '#include "node/process/node.h"', "worker may not include node" },
      {
        "bindings/x.c",
        '#include "node/process/disk/log_thread.h"',
        "bindings may not include node",
      },
      { "bindings/x.c", '#include "native/mutants.h"', "bindings may not include native" },
      { "native/x.c", '#include "node/process/node.h"', "native may not include node" },
      { "main.c", '#include "node/process/node.h"', "main.c may not include node" },
      {
        "node/host/core/core.c",
        '#include "node/host/entries/entries.h"',
        "later in the order",
      },
      {
        "node/host/sql/tables.c",
        '#include "node/host/members/internal.h"',
        "the state of another topic",
      },
      {
        "node/host/sql/tables.c",
        '#include "node/host/internal.h"',
        "the state of another topic",
      },
      {
        "replicated/replica/sessions/idempotency.c",
        '#include "node/host/core/core.h"',
        "replica may not include host",
      },
      {
        "node/host/entries/apply.c",
        '#include "node/host/snapshot/snapshot.h"',
        "later in the order",
      },
      { "node/host/host.h", '#include "node/host/core/core.h"', "later in the order" },
      {
        "replicated/fsm/calls/call.c",
        '#include "replicated/fsm/sql/sql.h"',
        "later in the order",
      },
      {
        "replicated/fsm/sql/reads.c",
        '#include "replicated/fsm/handles/internal.h"',
        "the state of another topic",
      },
      { "base/msgpack/write.c", '#include "mp.h"', "does not name its folder" },
      {
        "attic/x.c",
        '#include "base/msgpack/mp.h"',
        "is in a folder that the table does not have",
      },
    } do
      assert.matches(row[3], objects_to(row[1], row[2]) or "nothing", 1, true)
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
    assert.matches(
      "raft does no I/O",
      objects_to("raft/raft.c", "#include <unistd.h>"),
      1,
      true
    )
    assert.matches(
      "host does no I/O",
      objects_to("node/host/host.c", "#include <time.h>"),
      1,
      true
    )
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
      { "bindings/x.c", '#include "tools/sim/sim.h"' },
      { "native/x.c", '#include "node/process/disk/log_thread.h"' },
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
      { from = "node/host/host.c", to = "host/members/a.c", symbol = "a" },
      { from = "host/members/a.c", to = "host/entries/b.c", symbol = "b" },
      { from = "host/entries/b.c", to = "host/entries/c.c", symbol = "c" },
      { from = "host/entries/c.c", to = "host/members/a.c", symbol = "a" },
      { from = "host/entries/c.c", to = "node/host/event.c", symbol = "s" },
      { from = "host/requests/d.c", to = "node/host/host.c", symbol = "h" },
      { from = "node/host/host.c", to = "host/requests/d.c", symbol = "d" },
    }
    assert.same({
      "host/entries/c.c uses a of host/members/a.c",
      "host/requests/d.c uses h of node/host/host.c",
    }, order.upward(references))
    assert.same(
      { "host/entries/b.c", "host/entries/c.c", "host/members/a.c" },
      order.largest_cycle(references)
    )
    assert.error_matches(
      function() order.objection("host/attic/x.c", "node/host/core/core.c") end,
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
