-- Three users write to each other, and read their own inboxes.
local function id(random) return "u" .. random(3) end

return {
  user = function(random) return { id = id(random) } end,
  commands = { say = function(random) return { to = id(random), text = "hi" } end },
  queries = { inbox = function() return {} end },
  answered = function(op)
    assert(op.user.id:find "^u%d$", "a request has its user")
    for _, line in ipairs(op.name == "inbox" and op.result or {}) do
      assert(line:find "^u%d: hi$", line)
    end
  end,
}
