-- A token that an archive revokes stays revoked when an earlier moment is restored elsewhere.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local secret = require "moonclave.secret"
local shell = require "support.shell"

describe("an earlier moment of an archive, restored into a new cluster", function()
  local folder, archive, moment, c

  local function must(...)
    local words = { ... }
    table.insert(words, "--addr=" .. c:address "n1")
    table.insert(words, "--secret-file=" .. folder .. "/secret")
    return (expect.exit(0, cluster.execute(cluster.program, words)))
  end

  local function start()
    c = cluster.started { nodes = 1, flags = { "--secret-file=" .. folder .. "/secret" } }
  end

  local function get_status(name)
    local token = secret.token(folder .. "/secret", "read", name, os.time() + 3600)
    local headers = { authorization = "Bearer " .. token }
    return c:http("n1", "GET", "/v1/status", nil, { headers = headers })
  end

  local function accepted()
    local names = {}
    for _, name in ipairs { "first", "second", "honest" } do
      if get_status(name).status == 200 then table.insert(names, name) end
    end
    return table.concat(names, " ")
  end

  local function files(pattern) return shell.lines(shell.must("ls %s/%s", archive, pattern)) end

  -- Runs an archiver until it has archived a change. Returns the last index before that change.
  local function catch_up(place, change)
    local process = cluster.process(cluster.program, {
      "backup",
      "--follow",
      place,
      "--addr=" .. c:address "n1",
      "--secret-file=" .. folder .. "/secret",
    }, { log = folder .. "/archiver.log" })
    local function await()
      return cluster.eventually("the archive is complete", function()
        local index = json.decode(get_status "honest".body).applied_index
        return cluster.moonclave("restore", place, "--verify", "--to=" .. index) == 0 and index
      end)
    end

    local done, result = pcall(function()
      local index = await()
      change()
      await()
      return index
    end)
    cluster.signal(process, "sigterm")
    cluster.wait(process)
    return assert(done and result, result)
  end

  -- Only a later snapshot has the first revocation, because it is in a gap of the log. Only the log
  -- after that snapshot has the second.
  setup(function()
    folder = cluster.folder()
    archive = folder .. "/archive"
    shell.write(folder .. "/secret", secret.make() .. "\n")
    shell.must("chmod 600 %s/secret", folder)
    cluster.run(function()
      start()
      moment = catch_up(
        archive,
        function() must("repl", "-e", 'put { key = "a", value = "1" }') end
      )
      must("token", "--revoke=first")
      must("repl", "-e", 'put { key = "a", value = "2" }')
      catch_up(folder .. "/later", function() must("token", "--revoke=second") end)
      shell.must("cp -n %s/later/0* %s || true", folder, archive)
      c:close()
    end)
  end)
  before_each(function() cluster.run(start) end)
  after_each(function()
    cluster.run(function() c:close() end)
  end)
  teardown(function() shell.remove(folder) end)

  cluster.it("keeps the revocations of later snapshots and log entries", function()
    assert.equal("first second honest", accepted())
    local text = must("restore", archive, "--to=" .. moment, "--yes")
    assert.matches("those of first, second are revoked", text)
    assert.not_matches("revoke them again", text)
    assert.equal("honest", accepted())
  end)

  cluster.it("keeps them in a backup that was extracted first", function()
    local path = folder .. "/extracted"
    expect.exit(0, cluster.moonclave("restore", archive, "--to=" .. moment, "--output", path))
    must("restore", path, "--yes")
    assert.equal("honest", accepted())
  end)

  cluster.it("keeps those that it can read, and warns if later files are damaged", function()
    local snapshots = files "*.backup"
    shell.write(snapshots[#snapshots], "damaged")
    assert.matches("revoke them again", must("restore", archive, "--to=" .. moment, "--yes"))
    assert.equal("first honest", accepted())
    local report = json.decode(must("restore", archive, "--to=" .. moment, "--yes", "--json"))
    assert.matches("revoke them again", report.warnings[1])
  end)
end)
