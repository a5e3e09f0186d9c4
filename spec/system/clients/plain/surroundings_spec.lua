-- Why the plain client has its own JSON, takes idempotency keys from the system's random numbers,
-- and closes a connection after a timeout. The versions are those of Debian 12. If one of these
-- fails with a later version, the library has changed: see whether the client can now use it.
local cluster = require "support.cluster"
local hosts = require "system.clients.plain.hosts_support"
local shell = require "support.shell"

local function is_debian_12()
  return shell.run "grep -qx 'VERSION_CODENAME=bookworm' /etc/os-release" == 0
end

local function shows(host, name, script, output, options)
  if not hosts.has(host) or not is_debian_12() then
    return it(
      name .. " in " .. host,
      function() pending(host .. " of Debian 12 is not here") end
    )
  end
  cluster.it(
    name .. " in " .. host,
    function() assert.equal(output or hosts.run(host, script), hosts.run(host, script, options)) end
  )
end

describe("a quirk that the plain client avoids: #extra", function()
  -- nginx's Lua module 0.10.23, Neovim 0.7.2, Tarantool 2.6: LuaJIT seeds its generator with a
  -- constant (lib_math.c).
  for _, host in ipairs { "nginx", "neovim", "tarantool" } do
    shows(host, "math.random begins with the same number at every start", "say(math.random())")
  end

  -- lua-nginx-module 0.10.23, tcpsock:receive in its README: since 0.8.8 a read timeout leaves the
  -- connection open.
  shows(
    "nginx",
    "the next user of a socket that is pooled after a timeout gets the late answer",
    [[
    local first, second = ngx.socket.tcp(), ngx.socket.tcp()
    assert(first:connect("unix:" .. ngx.config.prefix() .. "socket"))
    first:settimeout(1)
    first:send "GET /first\r\n"
    say(first:receive())
    assert(first:setkeepalive())
    assert(second:connect("unix:" .. ngx.config.prefix() .. "socket"))
    package.loaded.late = true
    say(second:getreusedtimes(), (second:receive()))
  ]],
    "nil timeout \n1 /first\n",
    {
      http = [[server { listen unix:socket; location / { content_by_lua_block {
    while not package.loaded.late do ngx.sleep(0.001) end
    ngx.say(ngx.var.uri)
  } } }]],
    }
  )

  -- lua-cjson 2.1.0 (encode_number_precision is at most 14) and dkjson 2.6 (num2str calls
  -- tostring).
  for _, library in ipairs { "cjson", "dkjson" } do
    shows(
      "luajit",
      library .. " keeps 14 digits",
      ([[
      local json = require "%s"
      say(json.encode { 1234567890123456, 0.1 + 0.2 }, json.decode "[9007199254740993]"[1] == 2 ^ 53)
    ]]):format(library),
      "[1.2345678901235e+15,0.3] true\n"
    )
  end

  -- dkjson 2.6, isarray: the field n is taken for the length of a list.
  shows(
    "luajit",
    "dkjson writes { n = 3 } as three nulls",
    'say(require "dkjson".encode { n = 3 })',
    "[null,null,null]\n"
  )

  -- libmpack's mpack_pack_number, in lua-mpack 1.0.7 and in vim.mpack of Neovim 0.7.2 to 0.12.2.
  shows(
    "neovim",
    "vim.mpack writes -5000000000 as another number",
    "say(vim.mpack.decode(vim.mpack.encode(-5000000000)))",
    "-705032704\n"
  )
  shows(
    "luajit",
    "lua-mpack writes -5000000000 as another number",
    'local mpack = require "mpack" say(mpack.unpack(mpack.pack(-5000000000)))',
    "-705032704\n"
  )

  -- The manual of Lua 5.5.0, section 8.1: the control variable of a for loop is read-only.
  shows(
    "lua5.5",
    "a loop's variable cannot be assigned, and the client compiles",
    ([[
    say((select(2, load "for i = 1, 2 do i = 3 end"):match "attempt.*"))
    for file in io.popen "ls '%s'/lua/moonclave_client/*.lua":lines() do assert(loadfile(file)) end
    local json = require "moonclave_client.json"
    say(json.encode(json.decode "[9007199254740993,0.5]", ""))
  ]]):format(shell.here),
    "attempt to assign to const variable 'i'\n[9007199254740993,0.5]\n"
  )
end)
