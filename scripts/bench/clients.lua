-- Measures the processor time that a client library takes for a command, beside a bare request of
-- its language's HTTP module with the same route and body, and a random idempotency key.
-- Each measurement is a new process, which sends one command at a time over one connection.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"

local options = kit.options {
  { "rounds", 5, "how often each client is measured" },
  { "commands", 3000, "the commands of one measurement, and of the warm-up before it" },
  { "clients", "src/clients", "the folder with the client libraries to measure" },
}

local rows = { { "program", "sender", "µs per command", "against the first", "range" } }

local function compare(program, script, subjects)
  local c <close> = cluster.started { nodes = 1, stable = true, app = "examples/kv/fsm.lua" }
  local results = kit.alternate(subjects, function(subject)
    local process = cluster.process(program, {
      "scripts/bench/support/" .. script,
      options.clients,
      subject.name,
      c.nodes.n1.http_port,
      kit.shrunk(options.commands),
    })
    local text = kit.output(process)
    return { us = assert(tonumber(text), text) }
  end)
  for _, subject in ipairs(subjects) do
    local own = results[subject.name]
    local ratio, min, max = kit.median(own, "us", results[subjects[1].name])
    local range = ("%.2f to %.2f"):format(min, max)
    rows[#rows + 1] = { program, subject.name, kit.median(own, "us"), ratio, range }
  end
end

local function javascript()
  compare("node", "commands.mjs", { { name = "node:http" }, { name = "client" } })
end

local function python()
  compare("python3", "commands.py", { { name = "http.client" }, { name = "client" } })
end

kit.main({ { "javascript", javascript }, { "python", python } }, function()
  print(kit.machine())
  kit.markdown(rows)
end)
