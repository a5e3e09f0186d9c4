-- The README and pages of the guide, each followed in an empty folder (support/reader.lua).
local cluster = require "support.cluster"
local reader = require "support.reader"
local shell = require "support.shell"
local uv = require "luv"

-- Without `--all`, only these pages are followed.
local QUICK = { README = true, tutorial = true, workflows = true, ["back-up"] = true }

-- Follows one page, or several pages that continue each other's example.
local function follows(...)
  local pages = { ... }
  local tag = QUICK[pages[1]:match "([^/]+)%.md$"] and "" or " #extra"
  cluster.it(table.concat(pages, ", ") .. " print the output that it shows" .. tag, function()
    cluster.in_folder(function(folder)
      assert(uv.fs_symlink(uv.cwd() .. "/examples", folder .. "/examples"))
      local someone <close> = reader.new(folder)
      for _, page in ipairs(pages) do
        local _, commands =
          cluster.read_file(page):gsub("```text\n.-```", ""):gsub("\n *%$ ", "")
        for block in cluster.read_file(page):gmatch "```console(.-)```" do
          commands = commands + select(2, block:gsub(reader.PROMPT, ""))
        end
        assert.is_true(commands > 0)
        assert.equal(commands, someone:follow(page))
      end
    end)
  end)
end

describe("the commands of", function()
  follows "README.md"
  for _, topic in ipairs {
    "tutorial",
    "tutorial-shop",
    "schedule-work",
    "call-services",
    "receive-webhooks",
    "sign-in",
    "api-keys",
    "public-pages",
    "rate-limit",
    "test",
    "test-a-policy",
    "testing",
    "simulate",
  } do
    follows(reader.path(topic))
  end
  follows(reader.path "actions", reader.path "write-a-client")
  follows(reader.path "routes")
  follows(reader.path "backfill")
  follows(reader.path "repair-data")
  follows(reader.path "add-an-index")
  follows(reader.path "change-a-workflow")
  for _, topic in ipairs {
    "quick",
    "apps",
    "timers",
    "modules",
    "deploy-a-change",
    "roll-back",
    "write-a-module",
    "workflows",
    "tokens",
    "unstable-routes",
    "zones",
  } do
    follows(reader.path(topic))
  end
  follows(
    reader.path "operating",
    reader.path "change-members",
    reader.path "experimental",
    reader.path "failures",
    reader.path "repair-tools",
    reader.path "inspect-tools"
  )
  follows(reader.path "back-up", reader.path "restore-a-backup", reader.path "backup")
end)

it("the Lua fragments in the how-to guides and the concepts compile", function()
  local count = 0
  for _, page in ipairs(shell.lines(shell.must "ls src/guide/howto/* src/guide/concepts/*")) do
    for block in cluster.read_file(page):gmatch "```lua fragment\n(.-)```" do
      assert(load(block, "@" .. page))
      count = count + 1
    end
  end
  assert.is_true(count > 10)
end)

-- This spec takes the place of systemd: it copies the files that LoadCredential= names.
cluster.it("the guide's production config serves HTTPS, also after a renewal", function()
  cluster.in_folder(function(folder)
    local page = cluster.read_file(reader.path "start-a-cluster"):gsub("/etc/moonclave/", "")
    local someone <close> = reader.new(folder)
    local function run(line) shell.must("cd '%s' && %s", folder, line) end
    run(("mkdir secrets copies && cp -r '%s/examples/kv' shop"):format(uv.cwd()))
    run [[sed -i '$i api.secrets = { "PAY_KEY" }' shop/api.lua && echo key >secrets/PAY_KEY]]
    local function renew()
      run [[openssl req -x509 -newkey ed25519 -nodes -subj /CN=localhost \
        -keyout tls.key -out tls.crt 2>&1]]
      local group = page:match("\nSupplementaryGroups=(%S+)"):gsub("%p", "%%%0")
      run(page:match("sudo (install [^\n]*tls%.key)\n"):gsub(group, "$(id -g)"))
    end
    renew()
    someone:type("moonclave secret >secrets/cluster.secret", "")
    for name, path in page:gmatch "\nLoadCredential=(.-):(%S+)" do
      run(("cp -p %s copies/%s"):format(path, name))
    end
    local config = page:match("```lua\n(.-)```"):gsub("/srv/", "")
    for i = 1, 3 do
      local own = config
        :gsub('id = "n1"', ('id = "n%d"'):format(i))
        :gsub('addr = "10%.0%.0%.1', 'addr = "10.0.0.' .. i)
        :gsub("10%.0%.0%.(%d):5001", "127.0.0.1:500%1")
        :gsub("9091", "909" .. i)
        :gsub("0%.0%.0%.0:8081", "127.0.0.1:909" .. i + 3)
      someone:save(("Save this as `n%d.lua`:"):format(i), own)
      local start = "env CREDENTIALS_DIRECTORY=copies moonclave start --config n%d.lua & n%d=$!"
      someone:type(start:format(i, i))
    end
    someone:type("moonclave health --config n1.lua", page:match "\n(healthy: .-)\n")
    local curl = "curl -s --retry 20 --retry-delay 1 --retry-all-errors --cacert tls.crt "
    someone:type(curl .. "https://localhost:9091/readyz", '{"ready":true}')
    renew()
    someone:type(curl .. "https://localhost:9094/readyz", '{"ready":true}')
  end)
end)
