-- Records the README's picture from a real cluster, on the default ports: lua5.4
-- scripts/docs/record.lua The text is what the commands printed. The speed is set for reading, and
-- is not measured.
package.path = "spec/?.lua;" .. package.path
local cluster = require "support.cluster"

local WIDTH, ROW, REST_S = 860, 20, 8
local lines, clock = {}, 0

local function show(class, text, pause_s)
  lines[#lines + 1] = { class = class, text = text, at = clock }
  clock = clock + pause_s
end

-- Repeats the command until its output has the pattern. Returns the pattern's capture.
local function run(command, pattern)
  local script = ("PATH='%s':$PATH; no_proxy='*' %s"):format(
    cluster.program:match "^(.*)/",
    command
  )
  local text = cluster.eventually(command, function()
    local _, printed = cluster.execute("sh", { "-c", script })
    return printed:find(pattern) and printed, printed
  end)
  show("typed", "$ " .. command, 0.8)
  for line in text:gmatch "[^\n]+" do
    show(line:find " leader " and "leader" or "printed", line, 0)
  end
  clock = clock + 1.2
  return text:match(pattern)
end

local function story(nodes)
  cluster.eventually(
    "the cluster is ready",
    function() return cluster.read_file(nodes.log):find "to stop" end
  )
  show("note", "# A counter on three nodes", 0)
  local leader = run("moonclave member list", "n(%d) [^\n]* leader ")
  local other = tonumber(leader) % 3 + 1
  local add = [[curl -s -d '{"by":%d}' 127.0.0.1:909%s/v1/command/add]]
  run(add:format(41, leader), "^41%s*$")
  show("printed", "", 0)
  show("note", "# Kill the leader", 0.6)
  local _, pid = cluster.execute(
    "pgrep",
    { "-P", tostring(nodes.pid), "-f", "addr=127.0.0.1:500" .. leader }
  )
  run("kill -9 " .. pid:match "%d+", "^$")
  local health = "moonclave health --addr 127.0.0.1:500%d | head -1"
  run(health:format(other), "^degraded: 2 of 3[^\n]*%s*$")
  run(
    ("moonclave status --addr 127.0.0.1:500%d | head -1"):format(other),
    "leader n[^" .. leader .. "]"
  )
  show("printed", "", 0)
  show("note", "# Another node leads, and nothing is lost", 0.6)
  run(add:format(1, other), "^42%s*$")
end

-- The animation begins with the whole text, which is also what a still picture shows.
local function picture()
  local total, rules, texts = clock + REST_S, {}, {}
  for i, line in ipairs(lines) do
    rules[i] = ("@keyframes l%d { 0%% { opacity: 0 } %.1f%% { opacity: 1 } }"):format(
      i,
      100 * line.at / total
    )
    texts[i] = ('<text x="20" y="%d" class="%s" style="animation-name: l%d"\n>%s</text>'):format(
      12 + i * ROW,
      line.class,
      i,
      (line.text:gsub("[&<]", { ["&"] = "&amp;", ["<"] = "&lt;" }))
    )
  end
  local height = 32 + #lines * ROW
  return ([[
<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %d %d" xml:space="preserve">
<title>A cluster of three nodes survives the death of its leader</title>
<style>
text { font: 14px Menlo, Consolas, "DejaVu Sans Mono", monospace; white-space: pre }
text { animation: %.1fs step-end -%.1fs infinite }
.typed { fill: #fff } .printed { fill: #aab4c4 } .leader { fill: #7ee2a8 } .note { fill: #f0c674 }
@media (prefers-reduced-motion) { text { animation: none !important } }
%s
</style>
<rect width="100%%" height="100%%" rx="8" fill="#171c28"/>
%s
</svg>
]]):format(
    WIDTH,
    height,
    WIDTH,
    height,
    total,
    total - 3,
    table.concat(rules, "\n"),
    table.concat(texts, "\n")
  )
end

cluster.run(function()
  local nodes = cluster.process(cluster.program, { "dev", "examples/counter.lua" })
  local done, problem = pcall(story, nodes)
  cluster.signal(nodes, "sigterm")
  cluster.wait(nodes)
  os.remove(nodes.log)
  assert(done, problem)
  cluster.write_file("scripts/docs/failover.svg", picture())
end)
