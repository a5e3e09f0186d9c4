-- A module needs the role operate, except for the names that the app opens here.
return {
  access = {
    ["locks.acquire"] = "write",
    ["locks.release"] = "write",
    ["locks.holder"] = "read",
  },
}
