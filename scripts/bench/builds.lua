-- `make bench WHAT=builds ARGS=--against=PROGRAM`: compares two builds of Moonclave side by side
-- (README.md).
local kit = require "scripts.bench.support.kit"
local systems = require "scripts.bench.support.systems"

local options = kit.options {
  { "against", "", "the program to compare with" },
  { "rounds", 15, "how often each figure is measured" },
}
if options.against == "" then
  kit.say "name the other program: --against=PATH"
  os.exit(2)
end
local KEYS, SIZE = kit.shrunk(10000), 256
local rows = {
  {
    "",
    "other, per second",
    "this, per second",
    "ratio",
    "min to max",
    "ratio of processor time",
  },
}

-- Three nodes of the program, filled with keys. setup: { secret, handler }.
local function start(name, program, setup)
  local c = systems.moonclave {
    flags = kit.split(options.flags),
    secret = setup.secret,
    program = program,
  }
  c.name, c.title = name, program
  local ok, problem = pcall(function() kit.fill(c:start(), KEYS, SIZE) end)
  if not ok then
    c:close()
    error(problem, 0)
  end
  if setup.handler then systems.use_handlers(c) end
  return c
end

local function section(name, title, work, setup)
  work.keys, work.size = KEYS, SIZE
  return {
    name,
    function()
      local other <close> = start("other", options.against, setup or {})
      local this <close> = start("this", options.program, setup or {})
      local results = kit.alternate(
        { other, this },
        function(c) return kit.measure(c, work) end
      )
      local ratio, min, max = kit.median(results.this, "rate", results.other)
      rows[#rows + 1] = {
        title,
        kit.median(results.other, "rate"),
        kit.median(results.this, "rate"),
        ratio,
        kit.number(min) .. " to " .. kit.number(max),
        (kit.median(results.this, "server_us", results.other)),
      }
    end,
  }
end

kit.main({
  section("puts", "puts, 64 clients", { clients = 64 }),
  section("gets", "gets, 64 clients", { clients = 64, gets = true }),
  section("pipelined", "puts, 64 clients, 16 deep", { clients = 64, pipeline = 16 }),
  section("secret", "puts with a secret, 64 clients", { clients = 64 }, { secret = true }),
  section(
    "handler",
    "GET through a handler, 1 client",
    { clients = 1, gets = true },
    { handler = true }
  ),
  section(
    "handlers",
    "GET through a handler, 64 clients",
    { clients = 64, gets = true },
    { handler = true }
  ),
}, function()
  print(
    ("%s. Medians of %d rounds of %g s."):format(kit.machine(), options.rounds, options.seconds)
  )
  kit.markdown(rows)
end)
