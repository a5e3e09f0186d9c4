-- OpenTofu keeps its state in Moonclave, and locks it during a run.
local cluster = require "support.cluster"
local shell = require "support.shell"
local testbed = require "testbed"
local uv = require "luv"

local TOFU = shell.here .. "/build/consul-clients/bin/tofu"
local STATE_BYTES = 200000

-- The resource is built in, so nothing is downloaded. Creating it lasts until a file appears.
local CONFIG = [[
terraform {
  backend "consul" { path = "tofu/shop" }
}
resource "terraform_data" "slow" {
  provisioner "local-exec" {
    command = "touch ../applying; until [ -e ../finish ]; do sleep 0.1; done"
  }
}
output "payload" { value = file("../payload") }
]]

testbed.run(function(bed)
  local proxy = bed:proxy()
  local function tofu(user, ...)
    return {
      "CONSUL_HTTP_ADDR=" .. proxy.address,
      "CONSUL_HTTP_TOKEN=" .. bed:token(user),
      "TF_CLI_ARGS=-no-color",
      TOFU,
      "-chdir=" .. user,
      ...,
    }
  end
  local payload = shell.output("base64 -w0 /dev/urandom 2>&- | head -c " .. STATE_BYTES)
  shell.write(bed:path "payload", payload)
  for _, user in ipairs { "first", "second" } do
    shell.write_files(bed:path(user), { ["main.tf"] = CONFIG })
    assert(bed:execute(tofu(user, "init")))
  end

  local first = bed:spawn("first", tofu("first", "apply", "-auto-approve"))
  cluster.eventually("the first run applies", function()
    assert(not first.exited, cluster.read_file(first.log):sub(-2000))
    return uv.fs_stat(bed:path "applying")
  end)
  local second = bed:spawn("second", tofu("second", "apply", "-auto-approve"))
  local code, text = cluster.wait(second), shell.read(second.log)
  assert(code == 1 and text:find "Error acquiring the state lock.*OperationTypeApply", text)
  print "a second run is rejected while the first holds the lock"

  shell.write(bed:path "finish", "")
  assert(cluster.wait(first) == 0, shell.read(first.log):sub(-2000))
  local state = bed.cluster:http("n1", "GET", "/v1/kv/tofu/shop?raw").body
  assert(#state > STATE_BYTES and state:find(payload, 1, true), "the state lacks the output")
  print(("the first run stores a state of %d bytes"):format(#state))

  bed:kill_leader()
  assert(bed:execute(tofu("second", "plan", "-detailed-exitcode")))
  print "after a kill of the leader, the second run gets the lock, and finds nothing to change"

  shell.write(bed:path "payload", payload:rep(10))
  assert(bed:execute(tofu("first", "apply", "-auto-approve")))
  assert(bed:execute(tofu("second", "plan", "-detailed-exitcode")))
  print "a state that exceeds the limit of a value is split, and read back"
end)
