-- Ordinary application code, for the section `commands` of instructions.lua. Each command gets a
-- serial number in the argument `n`.
local fsm = { commands = {} }

local WORDS = {}
for word in ("amber birch cedar delta ember fjord grove haven"):gmatch "%a+" do
  table.insert(WORDS, word)
end
for word in ("ivory jade kelp lunar maple north opal pine"):gmatch "%a+" do
  table.insert(WORDS, word)
end

-- Returns a number from 1 to `size` that looks random, but depends only on `n`.
local function mix(n, size) return n * 7919 % 10007 % size + 1 end

fsm.sql = {
  tables = {
    accounts = {
      columns = { id = "integer", owner = "string", cents = "integer" },
      key = { "id" },
    },
    moves = {
      columns = { id = "integer", source = "integer", target = "integer", cents = "integer" },
      key = { "id" },
    },
  },
}

function fsm.init()
  local state = {
    entities = {},
    bids = {},
    asks = {},
    cash = {},
    best = {},
    top = {},
    rules = {},
    sales = {},
    walls = {},
    hits = {},
  }
  for i = 1, 1000 do
    state.entities[i] = {
      x = mix(i, 1000) + 0.5,
      y = mix(i * 3, 1000) + 0.5,
      vx = mix(i, 7) - 3.75,
      vy = mix(i, 5) - 2.75,
      hp = 100,
      team = WORDS[i % 4 + 1],
    }
  end
  for i = 1, 100 do
    state.bids[i], state.asks[i] =
      { price = 1000 - i, size = 10, owner = "u" .. i },
      { price = 1000 + i, size = 10, owner = "u" .. i }
    state.cash["u" .. i], state.top[i] = 1000000, { name = "u" .. i, points = 10000 - i * 50 }
  end
  for i = 1, 5000 do
    state.best["u" .. i] = i <= 100 and 10000 - i * 50 or mix(i, 4000)
  end
  for i = 1, 50 do
    state.rules[i] = {
      name = "rule" .. i,
      score = mix(i, 20),
      all = {
        { field = "amount", op = "above", value = mix(i, 400) },
        { field = "country", op = i % 2 == 0 and "is" or "is_not", value = WORDS[mix(i, 4)] },
        { field = "email", op = "ends", value = WORDS[mix(i, 3)] .. ".example" },
      },
    }
  end
  for i = 1, 900 do
    state.walls[i] = mix(i, 6) == 1
  end
  return state
end

-- Matches a limit order against 100 resting ones, and rests what is left.
function fsm.commands.book(state, args)
  local n = args.n
  local sign, owner, size = n % 2 == 0 and 1 or -1, "u" .. mix(n, 100), mix(n, 30)
  local price = 1000 + sign * (mix(n, 61) - 45)
  local mine, theirs, fills =
    state[sign > 0 and "bids" or "asks"], state[sign > 0 and "asks" or "bids"], {}
  while size > 0 and #theirs > 0 and theirs[1].price * sign <= price * sign do
    local best = theirs[1]
    local traded = math.min(size, best.size)
    size, best.size = size - traded, best.size - traded
    state.cash[owner] = state.cash[owner] - sign * traded * best.price
    state.cash[best.owner] = state.cash[best.owner] + sign * traded * best.price
    fills[#fills + 1] = { price = best.price, size = traded }
    if best.size == 0 then table.remove(theirs, 1) end
  end
  if size > 0 then
    local at = #mine + 1
    for i, order in ipairs(mine) do
      if order.price * sign < price * sign then
        at = i
        break
      end
    end
    table.insert(mine, at, { price = price, size = size, owner = owner })
    if #mine > 100 then table.remove(mine) end
  end
  return #fills
end

-- Records a score among 5,000, and sorts the best 100.
function fsm.commands.board(state, args)
  local name, top = "u" .. mix(args.n, 5000), state.top
  local points = top[mix(args.n, 100)].points + 1
  state.best[name] = math.max(state.best[name], points)
  table.insert(top, { name = name, points = points })
  table.sort(top, function(a, b) return a.points > b.points end)
  return table.remove(top).points
end

-- Moves 1,000 entities.
function fsm.commands.tick(state)
  local near = 0
  for _, e in ipairs(state.entities) do
    local x, y = e.x + e.vx, e.y + e.vy
    if x < 0 or x > 1000 then e.vx = -e.vx end
    if y < 0 or y > 1000 then e.vy = -e.vy end
    e.x, e.y = x, y
    if math.sqrt((x - 500) * (x - 500) + (y - 500) * (y - 500)) < 100 then
      near, e.hp = near + 1, e.hp % 100 + 1
    end
  end
  return near
end

local TESTS = {
  above = function(a, b) return a > b end,
  is = function(a, b) return a == b end,
  is_not = function(a, b) return a ~= b end,
  ends = function(a, b) return a:sub(-#b) == b end,
}

-- Scores a payment by 50 stored rules of three conditions.
function fsm.commands.rules(state, args)
  local payment = {
    amount = mix(args.n, 500),
    country = WORDS[mix(args.n, 4)],
    email = "ann@" .. WORDS[mix(args.n, 3)] .. ".example",
  }
  local score = 0
  for _, rule in ipairs(state.rules) do
    local holds = true
    for _, test in ipairs(rule.all) do
      if not TESTS[test.op](payment[test.field], test.value) then
        holds = false
        break
      end
    end
    if holds then
      score, state.hits[rule.name] = score + rule.score, (state.hits[rule.name] or 0) + 1
    end
  end
  return score
end

local lines = { "id,shop,item,count,cents" }
for i = 1, 200 do
  lines[i + 1] = table.concat({
    i,
    WORDS[mix(i, 16)],
    WORDS[i % 16 + 1] .. " " .. WORDS[mix(i, 7)],
    mix(i, 9),
    mix(i, 9000),
  }, ",")
end
local CSV = table.concat(lines, "\n") .. "\n"

-- Parses 200 lines into records, and adds their totals to the state.
function fsm.commands.csv(state)
  local names, rows, totals = nil, {}, {}
  for line in CSV:gmatch "([^\n]*)\n" do
    local fields = {}
    for field in (line .. ","):gmatch "([^,]*)," do
      fields[#fields + 1] = tonumber(field) or field
    end
    if names then
      local row = {}
      for i, name in ipairs(names) do
        row[name] = fields[i]
      end
      rows[#rows + 1] = row
    else
      names = fields
    end
  end
  for _, row in ipairs(rows) do
    totals[row.shop] = (totals[row.shop] or 0) + row.count * row.cents
  end
  for shop, cents in pairs(totals) do
    state.sales[shop] = (state.sales[shop] or 0) + cents
  end
  return #rows
end

-- Searches a grid of 30 by 30, mostly in local tables.
function fsm.commands.route(state, args)
  local walls, from = state.walls, mix(args.n, 900)
  local queue, distance, head, steps = { from }, { [from] = 0 }, 1, { -30, -1, 1, 30 }
  while head <= #queue do
    local cell = queue[head]
    head = head + 1
    for _, step in ipairs(steps) do
      local to = cell + step
      if to >= 1 and to <= 900 and not distance[to] and not walls[to] then
        distance[to] = distance[cell] + 1
        queue[#queue + 1] = to
      end
    end
  end
  return #queue
end

function fsm.commands.open(_, _, ctx)
  for id = 1, 1000 do
    ctx.sql.insert("accounts", { id = id, owner = "u" .. id, cents = 1000000 })
  end
end

-- Moves money between two SQL rows, and inserts a third.
function fsm.commands.transfer(_, args, ctx)
  local from, to =
    ctx.sql.get("accounts", { id = mix(args.n, 500) }),
    ctx.sql.get("accounts", { id = 500 + mix(args.n * 3, 500) })
  if from.cents < 5 then error { code = "too_little" } end
  ctx.sql.update("accounts", { id = from.id }, { cents = from.cents - 5 })
  ctx.sql.update("accounts", { id = to.id }, { cents = to.cents + 5 })
  ctx.sql.insert("moves", { id = args.n, source = from.id, target = to.id, cents = 5 })
  return from.cents - 5
end

return fsm
