-- For `moonclave sim examples/scheduler`: sets webhooks, while the two modules send their own
-- requests and check their invariants.
return {
  commands = {
    schedule = function(random)
      return { name = random:key(), cron = "* * * * * *", url = "http://receiver/" }
    end,
    -- The module's own request has no arguments, which `notify` needs.
    ["scheduler.set"] = function(random)
      return {
        name = random:key(),
        cron = "*/2 * * * * *",
        timezone = random:choice { "UTC", "Europe/Berlin" },
        missed = random:choice { "latest", "all", "skip" },
        command = "notify",
        arguments = { name = "direct", url = "http://receiver/" },
      }
    end,
  },
  modules = { scheduler = true, deliveries = true },
}
