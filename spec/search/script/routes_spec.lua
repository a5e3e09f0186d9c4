-- Random requests to random routes, against a matcher that tries every route. The API VM finds the
-- handler and its parameters. A real node also has to find the methods for a 405 without Lua.
local cluster = require "support.cluster"
local depth = require "support.depth"
local generator = require "support.generator"
local node_of = require "support.units.api"
local uv = require "luv"

local METHODS = { "GET", "GET", "HEAD", "POST", "PUT", "OPTIONS", "DELETE" }
-- These are prefixes of each other, and sort on both sides of '/', ':', '*' and the capitals.
local LITERALS = { "", "a", "a", "ab", "a-", "a+b", "b", "B", "!", "2", "a:", "~", "é" }
local ODD_PIECES =
  { "x", ":p1", "*", "%", "%6", "%zz", "%2F", "a%2fb", "a%00", "%2561", "a%20b" }

-- ---- the reference ----

local function pieces_of(path)
  local pieces = {}
  for piece in path:gmatch "/([^/]*)" do
    pieces[#pieces + 1] = piece
  end
  return pieces
end

-- Returns nil if the text has a broken escape.
local function decode(text)
  if text:gsub("%%%x%x", "x"):find "%%" then return nil end
  return (text:gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end))
end

-- If the route matches the path, returns its parameters, which are not decoded, and its rank. That
-- has a digit for each segment, and the most specific route has the lowest rank.
local function try(route, pieces, literals)
  local params, rank = {}, ""
  if #route.segments < literals then return nil end
  for i, segment in ipairs(route.segments) do
    local kind, name = segment:match "^([:*]?)(.*)$"
    if not pieces[i] or (kind ~= "" and i <= literals) then return nil end
    if kind == "*" then
      params[name] = table.concat(pieces, "/", i)
      return params, rank .. "3"
    elseif kind == ":" and pieces[i] ~= "" then
      params[name], rank = pieces[i], rank .. "2"
    elseif kind == "" and decode(pieces[i]) == name then
      rank = rank .. "1"
    else
      return nil
    end
  end
  if #pieces == #route.segments then return params, rank end
end

-- Returns the status, and the route with its parameters or the allowed methods.
local function reference(routes, method, path, literals)
  local matches, pieces = {}, pieces_of(path)
  for _, route in ipairs(routes) do
    local params, rank = try(route, pieces, literals)
    if params then
      table.insert(matches, { route = route, params = params, order = rank .. route.method })
    end
  end
  table.sort(matches, function(a, b) return a.order < b.order end)
  local by_method, allowed = {}, {}
  local function allow(name)
    if not allowed[name] then allowed[#allowed + 1] = name end
    allowed[name] = true
  end
  for _, match in ipairs(matches) do
    by_method[match.route.method] = by_method[match.route.method] or match
    allow(match.route.method)
    if match.route.method == "GET" then allow "HEAD" end
  end
  local chosen = by_method[method] or method == "HEAD" and by_method.GET
  if not chosen then
    return matches[1] and { status = 405, allow = table.concat(allowed, ", ") }
      or { status = 404 }
  end
  local params = {}
  for name, text in pairs(chosen.params) do
    if not decode(text) then return { status = 400 } end
    params[#params + 1] = name .. "=" .. decode(text)
  end
  table.sort(params)
  return { status = 200, route = chosen.route.pattern, params = table.concat(params, "&") }
end

-- ---- random routes and requests ----

local function pick(random, list) return list[random(#list)] end

local function random_routes(random, count)
  local routes, shapes = {}, {}
  for _ = 1, count do
    -- A route often begins like an earlier one. The longest have the maximum of 16 segments.
    local model = routes[1] and random(2) == 1 and pick(random, routes).segments or {}
    local segments, length = {}, random(20) == 1 and 16 or random(4)
    for i = 1, length do
      if model[i] and not model[i]:find "^%*" and random(4) > 1 then
        segments[i] = model[i]
      elseif i == length and random(6) == 1 then
        segments[i] = "*rest"
      else
        segments[i] = random(4) == 1 and pick(random, { ":p", ":q" }) .. i
          or pick(random, LITERALS)
      end
    end
    local method = pick(random, METHODS)
    local pattern = method .. " /" .. table.concat(segments, "/")
    local shape = pattern:gsub("/:%w+", "/:")
    if not shapes[shape] then
      table.insert(routes, { method = method, segments = segments, pattern = pattern })
    end
    shapes[shape] = true
  end
  return routes
end

-- Returns a method and a path. Most paths are made from a route, so that many of them match.
local function random_request(random, routes)
  local function escape(byte)
    if byte:byte() < 128 and random(5) > 1 then return byte end
    return pick(random, { "%%%02x", "%%%02X" }):format(byte:byte())
  end
  local route, pieces = pick(random, routes), {}
  for i = 1, math.max(1, #route.segments + pick(random, { -1, 0, 0, 0, 0, 1, 2 })) do
    local segment = route.segments[i]
    if segment and not segment:find "^[:*]" and random(12) > 1 then
      pieces[i] = segment:gsub(".", escape)
    elseif random(3) == 1 then
      pieces[i] = pick(random, ODD_PIECES)
    else
      pieces[i] = pick(random, LITERALS):gsub(".", escape)
    end
  end
  local method = random(2) == 1 and route.method or pick(random, METHODS)
  return method, "/" .. table.concat(pieces, "/")
end

-- The handlers answer in headers, because a response to HEAD has no body.
local function api_of(routes)
  local patterns = {}
  for i, route in ipairs(routes) do
    patterns[i] = ("%q"):format(route.pattern)
  end
  return [[
    local function hex(text) return (("%02x"):rep(#text):format(text:byte(1, -1))) end
    local routes = {}
    for _, pattern in ipairs { ]] .. table.concat(patterns, ", ") .. [[ } do
      routes[pattern] = function(request)
        local params = {}
        for name, text in pairs(request.params) do params[#params + 1] = name .. "=" .. text end
        table.sort(params)
        return 200, "", { route = hex(pattern), params = "0x" .. hex(table.concat(params, "&")) }
      end
    end
    return { routes = routes }]]
end

-- Returns a response in the form of `reference`.
local function outcome_of(response)
  local function text_of(hex) return hex and decode((hex:gsub("^0x", ""):gsub("..", "%%%0"))) end
  return {
    status = response.status,
    allow = response.headers.allow,
    route = text_of(response.headers.route),
    params = text_of(response.headers.params),
  }
end

local function assert_all_met(statuses)
  if depth.is_replay then return end
  assert.same({ [200] = true, [400] = true, [404] = true, [405] = true }, statuses)
end

describe("a random request finds the same route as a matcher that tries every route", function()
  it("in the API VM, also if its first segments must be literals", function()
    local statuses = {}
    depth.each_seed(depth(30, 500), function(seed)
      local random = generator(seed)
      local routes = random_routes(random, random(60))
      local node = node_of.new(api_of(routes))
      for _ = 1, 100 do
        local method, path = random_request(random, routes)
        local literals = pick(random, { 0, 0, 0, 1, 2 })
        local wanted = reference(routes, method, path, literals)
        wanted.allow = nil
        local line = method .. " " .. path
        local exchange, path_known = node:request(line, "", {}, { literals = literals })
        local found = exchange and outcome_of(node.answers[exchange])
          or { status = path_known and 405 or 404 }
        assert.same(wanted, found, line)
        statuses[found.status] = true
      end
      node:close()
    end)
    assert_all_met(statuses)
  end)

  it("in a node, which also lists the same allowed methods", function()
    local statuses = {}
    depth.each_seed(depth(1, 10), function(seed)
      cluster.run(function()
        local random = generator(seed)
        local routes = random_routes(random, 80)
        local c <close> = cluster.new { nodes = 1 }
        c.app = c.folder .. "/app"
        assert(uv.fs_mkdir(c.app, tonumber("700", 8)))
        cluster.write_file(c.app .. "/fsm.lua", "return { commands = {} }")
        cluster.write_file(c.app .. "/api.lua", api_of(routes))
        c:start()
        local client = c:client "n1"
        for _ = 1, 600 do
          local method, path = random_request(random, routes)
          if path == "/" then path = "//" end -- The node has its own page for "/".
          local found = outcome_of(assert(client:request(method, path)))
          assert.same(reference(routes, method, path, 0), found, method .. " " .. path)
          statuses[found.status] = true
        end
        client:close()
      end)
    end)
    assert_all_met(statuses)
  end)
end)
