-- Queries on a node whose container has little memory.
local cluster = require "support.cluster"
local container = require "support.faults.container"

local LIMIT_MIB = 128

describe("a node in a small container", function()
  if not container.is_available() then
    return pending "this machine has no mount namespaces for users"
  end

  local function start(c, source)
    c.app = c.folder .. "/app.lua"
    cluster.write_file(
      c.app,
      "local fsm = { commands = {}, queries = {} } "
        .. (source or container.FSM)
        .. "return fsm"
    )
    c:start()
  end

  local function answers(c, query, pattern)
    assert.matches(pattern, container.ask(c, "n1", query).body)
  end

  local function assert_within_limit(c)
    if (os.getenv "SANITIZE" or "") ~= "" then return end -- AddressSanitizer enlarges every block.
    local peak_mib = container.peak_mib(c, "n1")
    assert(peak_mib < LIMIT_MIB, peak_mib .. " MiB")
  end

  local function health(c)
    return select(2, cluster.moonclave("health", "--addr", c:address "n1"))
  end

  cluster.it(
    "rejects oversized queries of a full state, and stays within its memory",
    function()
      local c <close> = cluster.new { nodes = 1, wrap = container.wrap(LIMIT_MIB) }
      start(c)
      container.fill(c)
      answers(c, "sorted", "a quarter of this node's memory. .* give the node more memory")
      answers(c, "tables", "more than 16777216 bytes of memory %(query_memory_max%)")
      answers(c, "many_values", "the SELECT needs too much memory")
      answers(c, "sum", "^%d+$")
      assert_within_limit(c)
    end
  )

  cluster.it("counts the caches for reads as 5/256 of its memory, if it has tables", function()
    local function needed_bytes(source)
      local c <close> = cluster.new { nodes = 1, wrap = container.wrap(640) }
      start(c, source)
      assert.not_matches("limits add up", health(c))
      return tonumber(c:status("n1"):match '"memory_needed_bytes":(%d+)')
    end
    assert.equal((640 << 20) // 256 * 5, needed_bytes(container.FSM) - needed_bytes "")
  end)

  cluster.it("limits queries and warns, if the cluster was created with more memory", function()
    local c <close> = cluster.new { nodes = 1, wrap = container.wrap(1024) }
    start(c)
    answers(c, "many_values", "2000002")
    assert.not_matches("limits add up", health(c))
    c:stop "n1"
    c.options.wrap = container.wrap(LIMIT_MIB)
    c:start()
    answers(c, "strings", "a quarter of this node's memory")
    answers(c, "many_values", "the SELECT needs too much memory")
    assert_within_limit(c)
    assert.matches("n1 has 128 MiB of memory, but its limits add up to %d+", health(c))
  end)
end)
