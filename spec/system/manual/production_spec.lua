-- The guide's production cluster, with its secret, certificates and tokens, on this machine.
local cluster = require "support.cluster"
local reader = require "support.clients.reader"
local shell = require "support.shell"
local uv = require "luv"

describe("the guide's production cluster", function()
  local page = cluster.read_file(reader.path "cluster"):gsub("/etc/moonclave/", "")

  local function install_certificate(folder)
    local group = page:match("\nSupplementaryGroups=(%S+)"):gsub("%p", "%%%0")
    shell.must(
      "cd '%s' && %s 2>&1 && %s",
      folder,
      (page:match("%$ (openssl .-)\n```"):gsub("DNS:", "DNS:localhost,DNS:")),
      (page:match("sudo (install [^\n]*tls%.key)\n"):gsub(group, "$(id -g)"))
    )
  end

  local function start_nodes(someone)
    local start = "env CREDENTIALS_DIRECTORY=copies moonclave start --config nN.lua "
      .. "--data data/nN --access-log 2>nN.log & nN=$!"
    for i = 1, 3 do
      someone:type((start:gsub("nN", "n" .. i)))
    end
  end

  -- Returns the commands under a heading as { line, shown }, for the first node and without sudo.
  local function commands_under(heading)
    local text = page
      :match("\n## " .. heading .. "\n(.-)\n## ")
      :gsub("\\\n", "")
      :gsub("%$ sudo ", "$ ")
      :gsub("10%.0%.0%.1", "127.0.0.1")
      :gsub("8081", "9094")
    local commands = {}
    for block in text:gmatch "```text(\n.-)```" do
      for line, shown in reader.commands(block) do
        table.insert(commands, { line = line, shown = shown })
      end
    end
    assert(commands[1], heading)
    return commands
  end

  local function follow_section(someone, heading)
    for _, command in ipairs(commands_under(heading)) do
      someone:type(command.line, command.shown)
    end
  end

  -- Types the first `moonclave` command of that name in the section on restoring.
  local function type_from_restore(someone, name)
    for _, command in ipairs(commands_under "Restore after losing all disks") do
      if command.line:find("^moonclave " .. name) then
        return someone:type(command.line, command.shown)
      end
    end
    error("the page lacks the command " .. name)
  end

  -- Takes the place of the page's commands for systemd.
  local function lose_all_disks(someone, folder)
    for i = 1, 3 do
      someone:type("kill -9 $n" .. i)
    end
    shell.must("cd '%s' && rm -r data n?.log", folder)
    start_nodes(someone)
  end

  -- Saves the files of a text's examples, and runs none of its commands.
  local function save_files(someone, text)
    for before, block in text:gmatch "(.-)```[%l ]*\n(.-)```" do
      someone:save(before, block)
    end
  end

  -- Follows the page up to its first deploy, and takes the place of systemd: it copies the files
  -- that LoadCredential= names. The app is the tutorial's shop.
  local function install(someone, folder)
    local function run(line) shell.must("cd '%s' && %s", folder, line) end
    run "mkdir secrets copies shop && echo key >copies/PAY_KEY"
    save_files(someone, cluster.read_file(reader.path "tutorial"))
    install_certificate(folder)
    someone:type("moonclave secret >secrets/cluster.secret", "")
    for name, path in page:gmatch "\nLoadCredential=(.-):(%S+)" do
      run(("cp -p %s copies/%s"):format(path, name))
    end
    for i = 1, 3 do
      local own = page
        :match("```lua\n(.-)```")
        :gsub('id = "n1"', ('id = "n%d"'):format(i))
        :gsub('addr = "10%.0%.0%.1', 'addr = "10.0.0.' .. i)
        :gsub("10%.0%.0%.(%d):5001", "127.0.0.1:500%1")
        :gsub("9091", "909" .. i)
        :gsub("0%.0%.0%.0:8081", "127.0.0.1:909" .. i + 3)
      someone:save(("Save this as `n%d.lua`:"):format(i), own)
    end
    start_nodes(someone)
    type_from_restore(someone, "health")
    follow_section(someone, "Deploy the app")
  end

  -- Adds code to the end of the shop's two files, and deploys them.
  local function deploy_with(someone, fsm_code, api_code)
    someone:save("Add this to `shop/fsm.lua`, before its last line:", fsm_code .. "\n")
    someone:save("Add this to `shop/api.lua`, before its last line:", api_code .. "\n")
    someone:type("moonclave deploy shop --yes --config n1.lua", "...deployed at index ...")
  end

  cluster.it("serves HTTPS, also after a renewal", function()
    cluster.in_folder(function(folder)
      local someone <close> = reader.new(folder)
      install(someone, folder)
      local curl = "curl -s --retry 20 --retry-delay 1 --retry-all-errors --cacert tls.crt "
      someone:type(curl .. "https://localhost:9091/readyz", '{"ready":true}')
      install_certificate(folder)
      someone:type(curl .. "https://localhost:9094/readyz", '{"ready":true}')
    end)
  end)

  cluster.it(
    "serves the tutorial's shop, and restores it after losing all disks #extra",
    function()
      cluster.in_folder(function(folder)
        local someone <close> = reader.new(folder)
        install(someone, folder)
        follow_section(someone, "Create a token")
        for _, command in ipairs(commands_under "Restore after losing all disks") do
          if command.line:find "^moonclave " then
            someone:type(command.line, command.shown)
          elseif command.line:find "^rm " then
            lose_all_disks(someone, folder)
          end
        end
      end)
    end
  )

  local SIGNING_ROUTE = [[
local crypto = require "moonclave.crypto"
api.secrets = { "PAY_KEY" }
local pay_key = moonclave.secret "PAY_KEY"
api.routes["GET /signature"] = {
  access = "public",
  handler = function()
    return 200, { crypto.hmac(pay_key, "offer") == crypto.hmac("key", "offer") }
  end,
}]]

  cluster.it(
    "accepts a deploy of a route that reads one of systemd's secrets #extra",
    function()
      cluster.in_folder(function(folder)
        local someone <close> = reader.new(folder)
        install(someone, folder)
        deploy_with(someone, "", SIGNING_ROUTE)
        someone:type("curl --cacert tls.crt https://localhost:9094/signature", "[true]")
      end)
    end
  )

  -- Prints the fencing token of one new lock after another. Any error ends the program.
  local CLIENT = [[
import itertools, time, moonclave
client = moonclave.connect(
    ["https://localhost:9094", "https://localhost:9095", "https://localhost:9096"],
    token=open("token").read().strip(), ca_file="tls.crt", timeout=140)
for n in itertools.count():
    print(client.command("locks.acquire", {"name": str(n), "owner": "a"})["token"], flush=True)
    time.sleep(0.05)
]]

  cluster.it(
    "acknowledges nothing between the loss of all disks and a restore #extra",
    function()
      cluster.in_folder(function(folder)
        local someone <close> = reader.new(folder)
        install(someone, folder)
        deploy_with(
          someone,
          'fsm.use("locks", require "moonclave.locks")',
          'api.access = { ["locks.acquire"] = "write" }'
        )
        someone:type("moonclave token --name app --role write --config n1.lua >token", "")
        someone:save("Save this as `client.py`:", CLIENT)
        local python = "env PYTHONPATH='%s/src/clients/python' python3 -B client.py"
        someone:type(python:format(uv.cwd()) .. " >tokens 2>errors & client=$!")
        local function read(name) return cluster.read_file(folder .. "/" .. name) end
        local function tokens() return shell.lines(read "tokens") end
        local function await_tokens(more)
          local wanted = #tokens() + more
          cluster.eventually("locks", function() return #tokens() >= wanted, read "errors" end)
        end
        await_tokens(2)
        type_from_restore(someone, "backup")
        await_tokens(10)
        lose_all_disks(someone, folder)
        type_from_restore(someone, "health")
        local before = #tokens()
        cluster.eventually("the client retries", function()
          local logs = read "n1.log" .. read "n2.log" .. read "n3.log"
          return select(2, logs:gsub("/v1/command/[^\n]*:503", "")) >= 4, logs .. read "errors"
        end)
        assert.equal(before, #tokens())
        type_from_restore(someone, "restore")
        await_tokens(3)
        local all = tokens()
        for i = 2, #all do
          assert.is_true(tonumber(all[i]) > tonumber(all[i - 1]), read "tokens")
        end
        someone:type "kill -9 $client"
      end)
    end
  )
end)
