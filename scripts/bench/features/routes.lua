-- Routes that pass a call on, beside the same call without the route.
local work = require "scripts.bench.features.work"

local each, same = work.each, work.same

---@type fun(path: string): features.Work
local function page(path)
  return each(
    function(site, size)
      same(#site:send(path, { from = work.first_id(site, size), count = size }), size)
    end
  )
end

---@type fun(path: string): features.Work
local function put(path)
  return each(
    function(site, size, value) same(site:send(path, { key = "k", value = value }), size) end,
    function(_, size) return work.people(size) end
  )
end

---@param title string
---@param call fun(path: string): features.Work
---@param route string
---@param direct string
---@return features.Row
local function row(title, call, route, direct)
  local floor = { name = "without the route", work = call(direct) }
  return { title, sizes = { 10, 1000 }, work = call(route), floor = floor }
end

local FORM =
  '--edge\r\ncontent-disposition: form-data; name="file"; filename="a"\r\n\r\n%s\r\n--edge--\r\n'

---@type fun(path: string): features.Work
local function upload(path)
  local options = { headers = { ["content-type"] = "multipart/form-data; boundary=edge" } }
  return each(function(site, size, file)
    local body = path == "/form" and FORM:format(file) or file
    same(
      assert(site.client:request("POST", path, body, options)).body:match "%d+",
      tostring(size)
    )
  end, function(_, size) return ("a line of the file\r\n"):rep(size // 20 + 1):sub(1, size) end)
end

---@type fun(name: string, encoded_size: fun(size: integer): integer): features.Work
local function encode(name, encoded_size)
  return each(
    function(site, size)
      same(site:send("/encode/" .. name, ("x"):rep(size)).bytes, encoded_size(size + #'""'))
    end
  )
end

---@type features.Section
return {
  prepare = work.add_people,
  row("pass on a Lua query of %s rows", page, "/query/page", "/v1/query/page"),
  row("pass on a SELECT of %s rows", page, "/query/selected", "/v1/query/selected"),
  row("pass on a body of %s records", put, "/put", "/v1/command/put"),
  row("pass on a declared body of %s records", put, "/put_typed", "/v1/command/put"),
  {
    "receive a form with a file of %s bytes",
    sizes = { 10000, 1000000 },
    work = upload "/form",
    floor = { name = "a plain body", work = upload "/raw" },
  },
  {
    "encode a body of %s bytes as hexadecimal",
    sizes = { 3000, 300000 },
    work = encode("hex", function(size) return 2 * size end),
    floor = {
      name = "as base64",
      work = encode("base64", function(size) return (size + 2) // 3 * 4 end),
    },
  },
}
