-- Only your own servers may count, because the caller chooses the name and the limit.
return {
  access = {
    ["quota.take"] = "write",
    ["quota.used"] = "read",
  },
}
