-- For `moonclave sim examples/scheduler`: sets webhooks, while the two modules send their own
-- requests and check their invariants.
return {
  commands = {
    schedule = function(random)
      return { name = random:key(), cron = "* * * * * *", url = "http://receiver/" }
    end,
  },
  modules = { scheduler = true, deliveries = true },
}
