-- Opens what workers need. Mail enters the outbox only through `send`, which applies the quota.
return {
  access = {
    ["outbox.take"] = "write",
    ["outbox.renew"] = "write",
    ["outbox.release"] = "write",
    ["outbox.ack"] = "write",
    ["outbox.fail"] = "write",
    ["outbox.ready"] = "read",
    ["quota.used"] = "read",
    ["outbox.push"] = "internal",
  },
}
