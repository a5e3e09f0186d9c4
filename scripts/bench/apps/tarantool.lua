-- A Tarantool instance with the workloads of support/workloads.lua as stored functions.
--   tarantool tarantool.lua FOLDER ADDRESS [ADDRESS_OF_MASTER]
local fiber = require "fiber"

local folder, address, master = arg[1], arg[2], arg[3]
require("fio").mkdir(folder)
box.cfg {
  work_dir = folder,
  listen = address,
  replication = master,
  read_only = master ~= nil,
  wal_mode = "fsync",
}

if not master then
  for _, name in ipairs { "items", "records" } do
    box.schema.space.create(name):create_index("primary", { parts = { 1, "string" } })
  end
  for _, name in ipairs { "accounts", "tellers", "branches", "history" } do
    box.schema.space.create(name):create_index "primary"
  end
  box.schema.user.grant("guest", "super")
end

-- These counters need no write of their own, because a start could recover them from the tuples.
local space, revision, transactions = box.space, 0, 0

function _G.put(key, value)
  assert(type(key) == "string" and key ~= "" and #key <= 4096, "bad key")
  assert(type(value) == "string" and #value <= 1048576, "bad value")
  revision = revision + 1
  local own = revision
  space.items:replace { key, value, own }
  return own
end

function _G.get(key) return space.items:get(key) end

function _G.insert(key, name, email, age, balance)
  space.records:replace { key, name, email, age, balance, fiber.time() }
  return 1
end

function _G.load_accounts(count)
  box.begin()
  space.branches:insert { 1, 0 }
  for id = 1, 10 do
    space.tellers:insert { id, 0, 1 }
  end
  for id = 1, count do
    space.accounts:insert { id, 0, 1, (" "):rep(84) }
  end
  box.commit()
end

function _G.transact(account, teller, branch, delta)
  local add = { { "+", 2, delta } }
  transactions = transactions + 1
  box.begin()
  local balance = space.accounts:update(account, add)[2]
  space.tellers:update(teller, add)
  space.branches:update(branch, add)
  space.history:insert { transactions, teller, branch, account, delta, fiber.time() }
  box.commit()
  return balance
end

require("log").info "the functions are defined"
