-- Flags that a command would ignore. Each is rejected before the command connects to a node.
local expect = require "support.expect"
local shell = require "support.shell"

-- Checks that each command line ends with a usage error that has the given text.
local function assert_rejected(cases)
  for line, message in pairs(cases) do
    local text = expect.exit(2, shell.run("'%s' %s </dev/null", shell.program, line))
    assert.matches(message, text, 1, true)
  end
end

describe("a text on the command line", function()
  it(
    "is rejected if it is not UTF-8",
    function()
      assert_rejected {
        ["exec --addr 127.0.0.1:1 -e x=1 --reason Zo\xeb"] = "--reason is not UTF-8",
        ["start --id a --addr 127.0.0.1:1 --insecure --label zone=Z\xfcrich"] = "a label is not UTF-8",
      }
    end
  )
end)

describe("a flag that is repeated", function()
  it(
    "is rejected if its values differ",
    function()
      assert_rejected {
        ["token --revoke a --revoke b"] = "--revoke is given twice",
        ["export --table a --table=b"] = "--table is given twice",
        ["member drain --zone a --zone b"] = "--zone is given twice",
        ["status --addr 127.0.0.1:1 --addr 127.0.0.1:2"] = "by commas",
        ["rollback --dry-run --dry_run=false"] = "--dry-run is given twice",
        ["start --clients-max=50 --clients_max=60"] = "--clients-max is given twice",
        ["start --clients-max=default --clients-max=60"] = "--clients-max is given twice",
        ["config set clients_max=50 clients-max=60"] = "clients_max is given twice",
        ["start --id a --addr 127.0.0.1:1 --label zone=a --label zone=b"] = "zone is given twice",
      }
    end
  )

  it(
    "is accepted if its values are the same, or are lists",
    function()
      assert_rejected {
        ["exec -y --yes --each a --each a"] = "give either a FILE",
        ["start --clients-max=50 --clients-max=50"] = "--id is missing",
        ["events --type leader --type none"] = "--type leader,none",
      }
    end
  )
end)

describe("a command", function()
  it(
    "rejects a flag that the chosen mode would ignore",
    function()
      assert_rejected {
        ["token --revoke a --role read"] = "--role cannot be used with --revoke",
        ["token --revoke a --days 90"] = "--days cannot be used with --revoke",
        ["token --revoke a --name b"] = "--name cannot be used with --revoke",
        ["failures jobs --dismiss --all --limit 1"] = "--limit cannot be used with --dismiss",
        ["failures jobs --retry --all --after 7"] = "--after cannot be used with --retry",
        ["failures --limit 1"] = "--limit needs KIND",
        ["backup --unfollow --history"] = "--history cannot be used with --unfollow",
        ["config get clients_max --changed"] = "--changed goes with list",
        ["config list --experimental"] = "--experimental goes with set",
        ["deploy app --first --keep-data"] = "--keep-data cannot be used with --first",
        ["errors --json --limit 1"] = "--limit cannot be used with --json",
        ["events --type eader"] = 'there is no type "eader"',
        ["export --backup b --consistency stale"] = "--consistency cannot be used with --backup",
        ["export --ignore-hashes"] = "--ignore-hashes needs --to",
        ["help token --completion bash"] = "TOPIC cannot be used with --completion",
        ["import --abandon --from 7"] = "--from cannot be used with --abandon",
        ["inspect replay --via rclone"] = "--via needs DATA",
        ["repair doctor data --alone --peers a:1"] = "--peers cannot be used with --alone",
        ["repair salvage data --output b --force"] = "--force cannot be used with --output",
        ["repl 127.0.0.1:1 --addr 127.0.0.1:2"] = "ADDR cannot be used with --addr",
        ["restore --abort --verify"] = "--verify cannot be used with --abort",
        ["restore b --verify --settings backup"] = "--settings cannot be used with --verify",
        ["restore . --verify --without-rows"] = "takes no --without-rows",
        ["sim app --seed 1 --replay faults=1 --seeds 9"] = "--seeds cannot be used with --replay",
        ["sql --consistency stale"] = "--consistency needs STATEMENT",
        ["start --id a --addr 127.0.0.1:1 --http 127.0.0.1:2 --http-port 3"] = "another port",
        ["types app --language lua --config c"] = "--config cannot be used with --language lua",
      }
    end
  )
end)
