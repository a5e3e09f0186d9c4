-- The work that a client without a token can ask of a node's TLS.
local cluster = require "support.cluster"
local hellos = require "support.clients.hellos"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"

local HANDSHAKE = 22

-- Launches a node with HTTPS. Its OpenSSL has the library's defaults and these `settings`, because
-- the configuration of a system could hide what the node allows.
local function launch(settings, curve)
  local c = cluster.new { nodes = 1 }
  local folder = c.folder
  shell.write(folder .. "/secret", secret.make())
  shell.write(
    folder .. "/openssl.cnf",
    "openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n[c]\n"
      .. (settings or "MinProtocol = None")
      .. "\n"
  )
  shell.must(
    "cd '%s' && openssl req -x509 -newkey %s -nodes -subj /CN=node -keyout key -out certificate "
      .. "2>&1 && chmod 600 key secret",
    folder,
    curve and "ec -pkeyopt ec_paramgen_curve:" .. curve or "rsa:2048"
  )
  c.flags = {
    "--tls-cert=" .. folder .. "/certificate",
    "--tls-key=" .. folder .. "/key",
    "--secret-file=" .. folder .. "/secret",
    "--log-level=debug",
  }
  c.options.wrap = function(_, _, program, arguments)
    return "/usr/bin/env",
      { "OPENSSL_CONF=" .. folder .. "/openssl.cnf", program, table.unpack(arguments) }
  end
  c:launch()
  return c
end

local function client(c, flags)
  return ("OPENSSL_CONF=/dev/null openssl s_client -connect 127.0.0.1:%d %s"):format(
    c.nodes.n1.http_port,
    flags
  )
end

local function connects(c, flags) return shell.run("%s </dev/null 2>&1", client(c, flags)) == 0 end

local function started(...)
  local c = launch(...)
  cluster.eventually("HTTPS is served", function() return connects(c, "") end)
  return c
end

local function logs(c, text)
  cluster.eventually("the log says why", function() return c:log("n1"):find(text, 1, true) end)
end

-- Returns the type of the first record that HTTPS answers with, or nil if there is none.
local function answer_to(c, hello)
  local crowd <close> = sockets.crowd()
  local one = crowd:open(c.nodes.n1.http_port, hello)
  return (one:read_until(function(text) return text ~= "" end):byte())
end

describe("the limits of HTTPS", function()
  cluster.it("allow a handshake of 16 KiB, and four tickets", function()
    local c <close> = started(nil, "P-256")
    assert.equal(HANDSHAKE, answer_to(c, hellos.make(4, 16384 - 5)))
    assert.not_equal(HANDSHAKE, answer_to(c, hellos.make(5)))
    logs(c, "the client offers too many names")
    assert.not_equal(HANDSHAKE, answer_to(c, hellos.make(1, 16384 - 4)))
    logs(c, "the handshake is larger than 16 KiB")
  end)

  cluster.it("let a client resume with a ticket, but not from a cache", function()
    local c <close> = started()
    local function resumes(flags)
      local line =
        "printf 'GET /healthz HTTP/1.0\\r\\n\\r\\n' | %s -ign_eof -sess_%s '%s/session' 2>&1"
      os.remove(c.folder .. "/session")
      shell.run(line, client(c, flags), "out", c.folder)
      return select(2, shell.run(line, client(c, flags), "in", c.folder)):find "Reused," ~= nil
    end
    assert.is_true(resumes "-tls1_3")
    assert.is_true(resumes "-tls1_2")
    assert.is_false(resumes "-tls1_2 -no_ticket")
  end)

  cluster.it("allow 32 key updates without data", function()
    local c <close> = started()
    -- The client reads one command at a time, so each waits until the last one is acknowledged.
    local function update_keys(count)
      shell.run(
        "cd '%s' && : >out && { for i in $(seq %d); do echo k; "
          .. "until [ $(grep -c KEYUPDATE out) -ge $i ]; do sleep 0.01; done; done; "
          .. "printf 'GET /healthz HTTP/1.0\\r\\n\\r\\n'; "
          .. "until grep -q -e HTTP/1 -e ended out; do sleep 0.01; done; } | "
          .. "{ %s; echo ended; } >>out 2>&1",
        c.folder,
        count,
        client(c, "-tls1_3")
      )
      return shell.read(c.folder .. "/out")
    end
    assert.matches("HTTP/1.1 %d", update_keys(32))
    assert.not_matches("HTTP/1.1 %d", update_keys(33))
    logs(c, "the client updates its key too often")
  end)
end)

describe("the key exchanges of HTTPS", function()
  local function accepted(c, version)
    local groups = {}
    for group in ("X25519 P-256 P-384 P-521 X448 ffdhe2048"):gmatch "%S+" do
      local flags = ("%s -cipher kECDHE:kDHE -groups %s"):format(version, group)
      if connects(c, flags) then groups[#groups + 1] = group end
    end
    return table.concat(groups, " ")
  end

  cluster.it("are X25519, P-256 and P-384, and a hybrid if OpenSSL has it", function()
    local c <close> = started()
    assert.equal("X25519 P-256 P-384", accepted(c, "-tls1_3"))
    assert.equal("X25519 P-256 P-384", accepted(c, "-tls1_2"))
    assert.is_false(connects(c, "-tls1_2 -cipher kDHE"))
    assert.is_true(connects(c, "-groups ffdhe2048:X25519")) -- The client is asked to try again.
    local has_hybrid = shell.run "openssl list -kem-algorithms | grep -q X25519MLKEM768" == 0
    assert.equal(has_hybrid, connects(c, "-groups X25519MLKEM768"))
  end)

  cluster.it("omit those that the system forbids", function()
    local c <close> = started "Groups = P-521:P-384:ffdhe2048"
    assert.equal("P-384", accepted(c, "-tls1_3"))
    assert.equal("P-384", accepted(c, "-tls1_2"))
  end)

  cluster.it("do not restrict the curve of the certificate", function()
    local c <close> = started(nil, "P-521")
    assert.is_true(connects(c, "-tls1_2"))
  end)

  cluster.it("keep the node from starting if the system forbids them all", function()
    local c <close> = launch "Groups = P-521"
    logs(c, "HTTPS needs X25519, P-256 or P-384")
    assert.equal(2, (cluster.wait(c.nodes.n1.process)))
  end)
end)
