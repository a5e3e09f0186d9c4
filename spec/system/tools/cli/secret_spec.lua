-- Creating secrets and tokens on the command line, and when `start` requires a secret.
local expect = require "support.expect"
local shell = require "support.shell"

local folder = shell.folder()
local file = folder.path .. "/cluster.secret"

local function run(format, ...)
  return shell.run("cd '%s' && '%s' " .. format, folder.path, shell.program, ...)
end

-- Runs `start` with these flags, which must end at once with a usage error. Returns its output.
local function rejected(format, ...)
  local text = expect.exit(2, run("start --id n1 --data '%s/n1' " .. format, folder.path, ...))
  return (
    text:gsub(shell.program:gsub("%p", "%%%0"), "moonclave"):gsub("^moonclave: start: ", "")
  )
end

teardown(function() folder.remove() end)

describe("secrets on the command line", function()
  it("are written to a file that only its owner can read", function()
    assert.are.same({ 0, "" }, { run "secret > cluster.secret" })
    assert.matches("^mcs1%." .. ("%x"):rep(64) .. "\n$", shell.read(file))
    assert.are.equal("600\n", shell.must("stat -c %%a '%s'", file))
  end)

  it("can be used to create tokens", function()
    assert.matches(
      "^mct1%.read%.grafana%.%d+%." .. ("%x"):rep(64) .. "\n$",
      select(2, run "token --name grafana --secret-file cluster.secret")
    )
    assert.matches(
      "^mct1%.admin%.",
      select(2, run "token --name x --role admin --days 1 --secret-file cluster.secret")
    )
    assert.matches(
      '^{"expires_ms":(%d+)000,"token":"mct1%.read%.x%.%1%.%x+"}\n$',
      select(2, run "token --name x --json --secret-file cluster.secret")
    )
    for flags, why in pairs {
      ["--secret-file cluster.secret"] = "--name is missing",
      ["--name x"] = "--secret-file is missing",
      ["--name x --role root --secret-file cluster.secret"] = "must be read or write or operate or admin",
      ["--name a.b --secret-file cluster.secret"] = "a name is 1 to 64 letters, digits, - and _",
      ["--name operator --secret-file cluster.secret"] = "choose another name",
      ["--name x --secret-file none"] = "cannot read the secret file none: "
        .. "No such file or directory",
    } do
      local code, text = run("token " .. flags)
      assert.are_not.equal(0, code)
      assert.is_truthy(text:find(why, 1, true), text)
    end
  end)
end)

describe("a secret, token or key in the wrong place", function()
  local KEY = ("0123abcd"):rep(8)
  local START = "start --id n1 --data n1 --addr 127.0.0.1:5001 "
  setup(function()
    shell.write(folder.path .. "/s", "mcs1." .. KEY .. "\n")
    shell.write(folder.path .. "/t", "mct1.read.ann.1805241600." .. KEY .. "\n")
    shell.write(
      folder.path .. "/k",
      "-----BEGIN PRIVATE KEY-----\nM\nM" .. KEY .. "\n-----END PRIVATE KEY-----\n"
    )
    shell.write(folder.path .. "/c.lua", "return { secret_file = os.getenv 'S' }")
  end)

  for _, line in ipairs {
    '$M status --secret-file "$(cat s)"',
    '$M status --secret-file "$(cat t)"',
    '$M status "--secret=$(cat s)"',
    '$M status "$(cat t)"',
    '$M status "--token=$(cat t)"',
    '$M "$(cat s)"',
    "$M status --config s",
    "$M status --config k",
    'MOONCLAVE_SECRET_FILE="$(cat s)" $M status',
    '$M token --name a --secret-file "$(cat s)"',
    'S="$(cat s)" $M status --config c.lua',
    "$M " .. START .. '--secret-file "$(cat s)"',
    'MOONCLAVE_SECRET_FILE="$(cat s)" $M ' .. START,
    "$M " .. START .. '--tls-cert "$(cat k)" --tls-key "$(cat k)"',
    "$M " .. START .. '--tls-cert "$(cat t)" --tls-key k',
    "$M " .. START .. "--config s",
  } do
    it("is not printed: " .. line, function()
      local code, text = shell.run("cd '%s' && M='%s' && %s", folder.path, shell.program, line)
      assert.are_not.equal(0, code)
      assert.matches("^moonclave: ", text)
      assert.not_matches(KEY:sub(1, 16), text)
    end)
  end
end)

describe("an empty MOONCLAVE_SECRET_FILE", function()
  for _, words in ipairs {
    "status",
    "token --name a",
    "start --id n1 --data n1 --addr 127.0.0.1:5001",
  } do
    it("is rejected with an error that names it: " .. words, function()
      local code, text = shell.run(
        "cd '%s' && MOONCLAVE_SECRET_FILE= '%s' %s",
        folder.path,
        shell.program,
        words
      )
      assert.are_not.equal(0, code)
      assert.matches(
        "MOONCLAVE_SECRET_FILE or --secret-file is empty: name a file, or unset it",
        text,
        1,
        true
      )
    end)
  end
end)

describe("moonclave start", function()
  local cure = [[
 and without a secret they could take over the cluster. Make one, and start each node with it:
  moonclave secret > cluster.secret
  moonclave start ... --secret-file cluster.secret
(--insecure starts without one, for networks where you trust everybody.)
]]

  it("requires a secret if other machines can reach the node", function()
    assert.are.equal(
      "other machines can reach --addr 0.0.0.0:5001," .. cure,
      rejected "--addr 0.0.0.0:5001 --advertise 10.0.0.1:5001"
    )
    assert.are.equal(
      "other machines can reach --http 0.0.0.0:9091," .. cure,
      rejected "--addr 127.0.0.1:5001 --http 0.0.0.0:9091"
    )
    assert.are.equal(
      "other machines can reach --addr [::]:5001," .. cure,
      rejected "--addr '[::]:5001' --advertise a:1"
    )
  end)

  it("requires an address that other nodes can connect to", function()
    for _, flags in ipairs {
      "--addr 0.0.0.0:5001",
      "--addr '[::]:5001'",
      "--addr 127.0.0.1:5001 --advertise 0.0.0.0:5001",
      "--addr 0.0.0.0:5001 --insecure",
    } do
      assert.matches(
        "stands for all addresses of this machine, and no other node can connect to it: "
          .. "add %-%-advertise HOST:PORT, the address at which others reach this node",
        rejected(flags)
      )
    end
  end)

  it("rejects a secret file that others can read, and a certificate without its key", function()
    shell.must("cd '%s' && cp cluster.secret open.secret && chmod 644 open.secret", folder.path)
    assert.matches(
      "the secret file open.secret is accessible to other users %(mode 644%): "
        .. "chmod 600 open.secret",
      rejected "--addr 127.0.0.1:5001 --secret-file open.secret"
    )
    assert.matches(
      "%-%-tls%-cert and %-%-tls%-key go together",
      rejected "--addr 127.0.0.1:5001 --tls-cert x.pem"
    )
    assert.matches(
      "x.pem cannot be used for TLS",
      rejected "--addr 127.0.0.1:5001 --tls-cert x.pem --tls-key x.key"
    )
  end)
end)
