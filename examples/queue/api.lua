-- Opens what producers and workers need. Dead letters are left to the role operate.
return {
  access = {
    ["queue.push"] = "write",
    ["queue.work"] = "write",
    ["queue.take"] = "write",
    ["queue.renew"] = "write",
    ["queue.release"] = "write",
    ["queue.ack"] = "write",
    ["queue.fail"] = "write",
    ["queue.ready"] = "read",
    ["queue.counts"] = "read",
  },
}
