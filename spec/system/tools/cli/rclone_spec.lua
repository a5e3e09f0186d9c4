-- `backup --follow --via rclone` against the servers of `rclone serve`. Their remotes have no
-- checksums, and only coarse times or none. With rclone 1.60.1 and 1.73.3, `copyto` then skips a
-- file of the same size and reports success, unless it is given --ignore-times.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local LOGIN = "host = 127.0.0.1\nport = PORT\nuser = spec\npass = PASSWORD\n"
-- For each protocol, the client's configuration and the server's flags.
local REMOTES = {
  webdav = { "url = http://127.0.0.1:PORT\n" },
  ftp = { LOGIN, "--user=spec", "--pass=spec" },
  sftp = { LOGIN, "--user=spec", "--pass=spec" },
}

local function kill(process)
  if not process then return end
  cluster.signal(process, "sigkill")
  cluster.wait(process)
end

for protocol, remote in pairs(REMOTES) do
  describe("an archive on " .. protocol .. " #extra", function()
    if not shell.has "rclone" then return pending "rclone is not installed" end
    -- Debian's build has no FTP server.
    if not shell.output("rclone serve --help"):find("\n  " .. protocol .. " ") then return end

    cluster.it("waits for its remote and its node, and can be restarted", function()
      local c <close> = cluster.new { nodes = 1 }
      local port, config = cluster.free_port(c.claims), c.folder .. "/rclone.conf"
      local values = { PORT = port, PASSWORD = shell.output("rclone obscure spec"):match "%S+" }
      shell.write(
        config,
        ("[far]\ntype = %s\n%s"):format(protocol, remote[1]:gsub("%u+", values))
      )
      shell.must("mkdir %s", shell.quote(c.folder .. "/served"))
      local via = "--via=rclone --retries=1 --low-level-retries=1 --config="
        .. shell.quote(config)
      local server, archiver
      local _ <close> = setmetatable({}, {
        __close = function()
          kill(archiver)
          kill(server)
        end,
      })

      local function follow()
        os.remove(c.folder .. "/archiver.log")
        archiver = cluster.process(
          cluster.program,
          { "backup", "--follow=far:archive", via, "--addr=" .. c:address "n1" },
          { log = c.folder .. "/archiver.log" }
        )
      end
      local function wait_for(pattern)
        cluster.eventually("the archiver says " .. pattern, function()
          local said = cluster.read_file(archiver.log)
          assert(not archiver.exited, said)
          return said:find(pattern), said
        end)
      end
      local function put_and_stop(value)
        cluster.eventually(
          "a put succeeds",
          function() return c:http("n1", "PUT", "/kv/a", value).status == 200 end
        )
        cluster.signal(archiver, "sigterm")
        expect.exit(0, cluster.wait(archiver), cluster.read_file(archiver.log))
      end

      follow()
      wait_for "will keep trying: the command of %-%-via has failed"
      server = cluster.process("rclone", {
        "serve",
        protocol,
        c.folder .. "/served",
        "--addr=127.0.0.1:" .. port,
        "--config=" .. config,
        "--cache-dir=" .. c.folder .. "/cache",
        table.unpack(remote, 2),
      }, { log = c.folder .. "/server.log" })
      wait_for "will keep trying: [^\n]*no node responds"
      c:start()
      wait_for "snapshot at"
      put_and_stop "1"
      follow()
      wait_for "archiving cluster"
      put_and_stop "2"
      local restored = expect.exit(
        0,
        cluster.moonclave("restore", "far:archive", via, "--to=latest", "--verify", "--json")
      )
      local hash = '"state_hash":"(%x+)"'
      assert.equal(c:status("n1"):match(hash), restored:match(hash))
    end)
  end)
end
