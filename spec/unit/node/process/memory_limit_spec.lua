-- How much memory a node may use: the machine's memory, or less if control groups limit it.
local shell = require "support.shell"
local threads = require "native.threads"

local MIB = 1 << 20

-- Returns the allowed memory on a fake root file system that has these files.
local function allowed(files)
  local folder = shell.folder().path
  shell.write_files(folder, files)
  local bytes = threads.memory_allowed(folder)
  shell.remove(folder)
  return bytes
end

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
