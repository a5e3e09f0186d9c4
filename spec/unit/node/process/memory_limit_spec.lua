-- How much memory a node may use: the machine's memory, or less if control groups limit it.
local shell = require "support.shell"
local threads = require "native.threads"

local MIB = 1 << 20

-- Returns the allowed and the free memory on a fake root file system that has these files.
local function measure(files)
  local folder = shell.folder().path
  shell.write_files(folder, files)
  local bytes, free_bytes = threads.memory_allowed(folder)
  shell.remove(folder)
  return { allowed = bytes, free = free_bytes }
end

local function allowed(files) return measure(files).allowed end

describe("the memory that a node may use", function()
  it("is the machine's memory if no control group limits it", function()
    local machine = allowed {}
    assert.is_true(machine > 64 * MIB)
    assert.equal(
      machine,
      allowed { ["proc/self/cgroup"] = "0::/\n", ["sys/fs/cgroup/memory.max"] = "max\n" }
    )
    assert.equal(
      machine,
      allowed { ["proc/self/cgroup"] = "no such line\n3:memory\n1:name=systemd:/memory\n" }
    )
    assert.equal(
      machine,
      allowed {
        ["proc/self/cgroup"] = "4:memory:/\n",
        ["sys/fs/cgroup/memory/memory.limit_in_bytes"] = "9223372036854771712\n",
      }
    )
    assert.is_true(threads.memory_allowed "" <= machine)
  end)

  it(
    "is the lowest limit of its cgroup v2 group and the groups above it",
    function()
      assert.equal(
        20 * MIB,
        allowed {
          ["proc/self/cgroup"] = "0::/system.slice/moonclave.service\n",
          ["sys/fs/cgroup/system.slice/moonclave.service/memory.max"] = "max\n",
          ["sys/fs/cgroup/system.slice/memory.max"] = 20 * MIB .. "\n",
          ["sys/fs/cgroup/memory.max"] = 30 * MIB .. "\n",
        }
      )
    end
  )

  it("is found inside a container, whose group has a different path outside", function()
    assert.equal(
      30 * MIB,
      allowed {
        ["proc/self/cgroup"] = "0::/../../docker/abc\n",
        ["sys/fs/cgroup/memory.max"] = 30 * MIB .. "\n",
      }
    )
    assert.equal(
      31 * MIB,
      allowed {
        ["proc/self/cgroup"] = "5:cpuset:/\n4:blkio,memory:/docker/abc\n0::/\n",
        ["sys/fs/cgroup/memory/memory.limit_in_bytes"] = 31 * MIB .. "\n",
      }
    )
  end)
end)

describe("the free memory of a node", function()
  local MEMINFO = "MemFree:  1024 kB\nMemAvailable:   51200 kB\nSwapFree:  10240 kB\n"

  it("is what the machine has available, with its swap", function()
    assert.equal(60 * MIB, measure({ ["proc/meminfo"] = MEMINFO }).free)
    assert.equal(-1, measure({}).free) -- It is not known.
  end)

  it("is the least that a control group has left, where cached files count as free", function()
    local function stat(format, used_mib) return format:format(used_mib * MIB, MIB, 9 * MIB) end
    for used_mib, free_mib in pairs { [5] = 19, [25] = 4, [35] = 0 } do
      local version_2 = measure {
        ["proc/meminfo"] = MEMINFO,
        ["proc/self/cgroup"] = "0::/node\n",
        ["sys/fs/cgroup/node/memory.max"] = 20 * MIB .. "\n",
        ["sys/fs/cgroup/node/memory.stat"] = "anon 1048576\nanon_thp 1048576\n",
        ["sys/fs/cgroup/memory.max"] = 30 * MIB .. "\n",
        ["sys/fs/cgroup/memory.stat"] = stat("anon %d\nshmem %d\nfile %d\n", used_mib),
      }
      assert.equal(free_mib * MIB, version_2.free)
    end
    local version_1 = measure {
      ["proc/self/cgroup"] = "4:memory:/\n",
      ["sys/fs/cgroup/memory/memory.limit_in_bytes"] = 30 * MIB .. "\n",
      ["sys/fs/cgroup/memory/memory.stat"] = stat(
        "total_rss %d\ntotal_shmem %d\ntotal_cache %d\n",
        5
      ),
    }
    assert.equal(24 * MIB, version_1.free)
  end)
end)
