-- The corpus of scripts_spec.lua.
local corpus = {}

-- Each of these numbers is used as `x` in each line of `corpus.uses`.
corpus.numbers = [[
0 1 -1 10/2 10/3 0.1 -2.5 3.5 127 128 -32 -33 255 256 -129 65535 65536 -32769 2^31 -2^31-1 2^32 2^53 2^53+2
  10^14 10^14-1
10^15 10^17 10^17-16 123456789012345678 2^63 -2^63 2^64 10^21 1e308
  5e-324 1e-5 1.000000000000001 -(1-1) 0/0 1/0 -1/0 0xff
0xffffffffffffffffff 9007199254740993 4611686018427387904*4 #"abc"/2 -#"" "3"*"4" "9223372036854775807"+"1"
]]

corpus.uses = [[
return x
return { double = x ~= x and 0 or x }
return redis.call("ECHO", x)
return { x .. "", tostring(x), table.concat({ x, x }, x), string.len(x), ("a"):gsub("a", x), redis.sha1hex(x) }
return string.format("%d %5i %x %o %u %s %q %e %.3f %g %+10.4G", x, x, x, x, x, x, x, x, x, x, x)
return cjson.encode({ x, { [x] = 1, a = 2 } })
return { cmsgpack.pack(x), show(cmsgpack.unpack(cmsgpack.pack(x))) }
return show(x % 2, x % -3, 7 % x, x % 0.3, x % (1/0), math.floor(x), math.ceil(x), math.fmod(x, 3), math.modf(x))
return show(bit.tobit(x), bit.tohex(x), bit.bnot(x), bit.lshift(x, 4), bit.arshift(x, 3), bit.rol(5, x), bit.bswap(x))
return struct.pack("b>H<i3Ldf", x, x, x, x, x, x)
return show(("hello"):sub(x), ("hello"):sub(1, x), ("hello"):byte(x), ("hello"):find("l", x))
]]

-- One list of expressions a line.
corpus.expressions = [==[
_VERSION, type(cjson.null), tostring(cjson.null), tostring(nil), tostring(true), _G._G == _G, rawget(_G, "x")
"\q\x41\u{41}\z \65\0659\'\"\\", '\a\b\f\n\r\t\v', [[a\n]], [=[]]]=], 1 .. 2, 0x1p4, 0xA, 1e2, .5, 5., 3 --[[ // ]]
(function() local goto, _ENV, close = 1, 2, 3 local t = { goto = goto, _ENV = _ENV } return t, t.goto, 1 < close end)()
tonumber("0x10"), tonumber(" 1e1 "), tonumber("1 2"), tonumber(""), tonumber("inf"), tonumber("-0"), tonumber({})
tonumber("z", 36), tonumber("-ff", 16), tonumber("12", 2), tonumber(10, 8), tonumber("1e"), tonumber("10\0x")
tonumber()
tonumber("1", 99)
"10" + 1, "0x10" * "2", -"2", "2" ^ "3", "7" % "4", "1e1" / 4, "inf" + 1, 2 ^ 0.5, 7 / 2, -7 % 2, -4 % 2
select("#"), select("#", nil, nil), select(-1, 1, 2), select(2.9, "a", "b"), select(9, 1)
select(0)
#{ 1, nil, 3 }, #{ nil, 2 }, #{ 1, 2, nil }, #{}, #"abc", unpack({ 1, nil, 3 })
unpack({ 1, 2, 3 }, 2.5), unpack({ 1, 2, 3 }, -1, 1)
select("#", unpack({}, 1, 7997))
unpack({}, 1, 8000)
next({}), next({ 5 }), next({ 5 }, 1), next({ a = 1 })
assert(1, 2), pcall(assert, false), pcall(assert, nil, "why")
pcall(error, { err = "x" })
(select(2, pcall(error, { 1 })))
pcall(error)
pcall(function() error("a", 2) end), pcall(function() error("b", 0) end)
pcall(function() local t = {} return t.a.b end)
xpcall(function() local u return u[1] end, function(e) return e .. "!" end)
xpcall(function() return 1, 2 end, error)
loadstring("return 1 / 2, ...")(3)
loadstring("return +")
loadstring("error('x')", "=name")()
rawequal("a", "a"), rawequal({}, {}), rawget({ 4 }, 1), rawset({}, "a", 1), type(rawget(_G, "KEYS"))
(function() local t = {} for i = 3, 1, -1 do t[#t + 1] = i .. "" end for i = "1", "2" do t[#t + 1] = i end
  return t end)()
(function() local t = { 1, 2, 3, a = 1, b = 2 } for k in pairs(t) do t[k] = nil end return t, next(t) end)()
(function() local t = {} for k, v in ipairs({ 7, 8, nil, 9 }) do t[k] = k .. v end return t end)()
(function() local m = {} local o = setmetatable({}, m) m.__index = { a = 1 }
  return o.a, o.b, getmetatable(o) == m end)()
(function() local s = {} setmetatable({}, { __newindex = s }).a = 1 return s end)()
(function() local o = setmetatable({}, { __newindex = function(t, k, v) rawset(t, k, v + 1) end }) o.a = 1
  return o end)()
setmetatable({}, { __call = function(_, a) return a, 2 end })(1)
setmetatable({}, { __add = select, __concat = function(_, b) return b end }) .. "x"
1 % setmetatable({}, { __mod = function(a) return a end }), -setmetatable({}, { __unm = type })
#setmetatable({ 1 }, { __len = function() return 5 end }), tostring(setmetatable({}, { __tostring = type }))
(function(m) local a, b = setmetatable({}, m), setmetatable({}, m) return a == b, a <= b end)({
  __eq = type, __lt = type })
getmetatable(setmetatable({}, { __metatable = 1 })), getmetatable({}), getmetatable(1)
setmetatable(setmetatable({}, { __metatable = 1 }), {})
setmetatable({}, 1)
("hello"):sub(2.9, -2.9), ("hello"):sub("2"), ("a"):rep(2.5, "x"), ("a"):rep(-1), ("aB"):upper(), ("ab"):reverse()
string.char(65.7, "66"), ("abc"):byte(1, -1)
("a"):rep({})
("abc"):find("", 10), ("a.c"):find(".", 1, true), ("abc"):match("()b()"), ("a\0"):find("%z"), ("abc"):find("(b)")
("abc"):gsub("b*", "-")
("abc"):gsub("", "-", 2.5)
("abc"):gsub("%w", "%%%0%a")
("abc"):gsub("()", function(at) return at .. "" end)
("abc"):gsub("%w", { a = 1, b = true })
(function() local t = {} for w in ("a,b,,c"):gmatch("[^,]*") do t[#t + 1] = w end return t end)()
(function() local t = {} for k, v in string.gfind("a=1, b=2", "(%w)=(%w)") do t[k] = v end return t end)()
("%5s|%-5s|%.2s|%c|%%|%05d|%#x|%X|% d|%5.1f"):format("a", "b", "xyz", 65, 42, 255, 255, 1, 2.25)
("%q"):format("a\0\r\n\1\200\"\\"), ("%s|%c|"):format("a\0b", 0), #("%s"):format(("\0"):rep(100)), ("%d"):format("7.5")
("%.14g"):format(5), ("%.14g"):format(0.1)
("%d"):format("x")
("%s"):format({})
("%s %s"):format(1)
("%y"):format(1)
("%100d"):format(1)
("%------d"):format(1)
table.concat({ 1, "a", 2.5 }, ", "), table.concat({ 1, 2, 3 }, "", 2, 3), table.concat({}), table.getn({ 1, 2 })
table.concat({ 1, {} })
table.maxn({ 1, [7.5] = 1 }), table.remove({}), table.remove({ 1, 2 }, 5), table.remove({ 1, 2, 3 }, 1)
(function() local t = { 1, 2 } table.insert(t, 3) table.insert(t, 1, 0) table.insert(t, 9, 9) return t end)()
table.insert({}, 1, 2, 3)
(function() local t = { 3, 1, 2 } table.sort(t) local u = { "b", "a", "B" } table.sort(u) return t, u end)()
(function() local t = { 3, 1, 2 } table.sort(t, function(a, b) return a > b end) return t end)()
table.sort({ 1, "a" })
table.foreach({ a = 1 }, function(k, v) return k .. v end), table.foreachi({ 5, 6 }, function(i) return i end)
math.pow(2, 10), math.sqrt(2), math.abs("-3"), math.max(1, "5", 3), math.min(2, 1), math.mod(-7, 3), math.huge, math.pi
math.log(10, 2), math.log10(1000), math.exp(1), math.ldexp(3, 4.5), math.deg(1), math.rad(90), math.frexp(10)
math.sin(1), math.cos(1), math.tan(1), math.asin(1), math.atan(1, 2), math.atan2(1, 2), math.sinh(0), math.cosh(0)
math.randomseed(7), math.random(), math.random(100), math.random(-5, 5)
math.random(0)
math.floor()
math.max()
bit.band(0xff, 0x0f, 7), bit.bor(1, 2, "4"), bit.bxor(5, 1), bit.rshift(-1, 1), bit.ror(1, 1), bit.lshift(1, 33)
bit.tohex(255, -4), bit.tohex(255, 0), bit.tohex(-1, 20), bit.rol(7, 0), bit.arshift(-8, 0)
bit.band({})
bit.band(cjson.null)
pcall(error, "a\0b"), tonumber("0b1", 2)
struct.pack("=i", 1)
cjson.encode({}), cjson.encode({ {}, cjson.null, true }), cjson.encode("a/\"\\\0\1\127\200\n\t"), cjson.encode(nil)
cjson.encode({ [1] = 1, [4] = 4 }), cjson.encode({ 1, 2, a = 3 }), cjson.encode({ [0] = 1 }),
  cjson.encode({ [1.5] = 1 })
cjson.encode({ name = 1, data = 2, opts = 3, timestamp = 4, delay = 5, priority = 6 })
cjson.encode({ [20] = 1 })
cjson.encode({ [true] = 1 })
cjson.encode(type)
cjson.encode(1, 2)
cjson.encode((function() local t = {} t[1] = t return t end)())
cjson.decode('[]'), cjson.decode(' {"a" : [1, 2.5, -1e2, null, true, false], "b": {}, "a2": ""} '), cjson.decode("7")
cjson.decode('"\\u00e9\\ud83d\\ude00\\u0000\\/\\b\\n"'), cjson.decode("0x10"), cjson.decode("+1"), cjson.decode("Inf")
cjson.decode('{"a":1,"a":2}'), cjson.decode("null") == cjson.null, cjson.decode(5), cjson.decode("[01, 1.]")
cjson.decode("")
cjson.decode("{")
cjson.decode("[1,]")
cjson.decode("[1 2]")
cjson.decode('{"a" 1}')
cjson.decode('{"a":1,}')
cjson.decode('{"a":1]')
cjson.decode("{1:2}")
cjson.decode("1 true")
cjson.decode("nul")
cjson.decode("-")
cjson.decode("'a'")
cjson.decode('"a')
cjson.decode('"a\\x"')
cjson.decode('"\\ud83d"')
cjson.decode('"\\u12"')
cjson.decode("1\0")
cjson.decode(("["):rep(1001))
#cjson.encode(cjson.decode(("["):rep(1000) .. ("]"):rep(1000)))
cmsgpack.pack(nil, true, false, "", {}, { 1, { 2 } }, { a = 1, b = 2 }, { 1, nil, 3 }, type, cjson.null)
cmsgpack.pack(("a"):rep(31), ("a"):rep(32), ("a"):rep(256)), cmsgpack.pack(("a"):rep(65536)):sub(1, 6)
cmsgpack.pack({ ("a"):rep(16):byte(1, -1) }), cmsgpack.pack((function() local t = {} t.t = t return t end)())
cmsgpack.pack()
cmsgpack.unpack("\1\255\192\194\161a\146\1\2\129\161a\1\217\1b\218\0\1c\220\0\1\5\222\0\1\1\2\221\0\0\0\0")
cmsgpack.unpack("\207\255\255\255\255\255\255\255\255\211\128\0\0\0\0\0\0\0\202\63\192\0\0\209\255\0\147\1\192\3")
cmsgpack.unpack("")
cmsgpack.unpack("\146\1")
cmsgpack.unpack("\219\255\255\255\255")
cmsgpack.unpack("\221\255\255\255\255")
cmsgpack.unpack("\196\1a")
cmsgpack.unpack("\212\0\0")
cmsgpack.unpack_one("\1\2\3", 1)
cmsgpack.unpack_one("\1")
cmsgpack.unpack_limit("\1\2\3", 2)
cmsgpack.unpack_limit("\1\2\3", 0)
cmsgpack.unpack_one("\1", 5)
cmsgpack.unpack_one("\1", -1)
struct.pack(">I2 s c0 c2 x B", 258, "ab", "cd", "efg", 7), struct.pack("!4 b i b d", 1, 2, 3, 4),
  struct.pack(">i12", -2)
struct.unpack(">h<HbBs c2", "\255\254\1\2\255\255ab\0cd")
struct.unpack("Bc0 f", "x\2ab\0\0\192\63", 2)
struct.unpack("!8 b d l", struct.pack("!8 b d l", 1, 2.5, -3))
struct.size("!8 b d i3 x c5"), struct.size(""), struct.size("! b T")
struct.size("s")
struct.pack("y")
struct.pack("i99", 1)
struct.pack("!3")
struct.pack("c3", "a")
struct.pack("i")
struct.unpack("i", "abc")
struct.unpack("s", "abc")
struct.unpack("c0", "abc")
struct.unpack("b", "a", 0)
struct.unpack("b", "a", 9)
redis.sha1hex(""), redis.sha1hex(("a"):rep(55)), redis.sha1hex(("a"):rep(56)), redis.sha1hex(("a"):rep(200))
redis.REDIS_VERSION:sub(1, 3), redis.LOG_WARNING, redis.REPL_ALL, redis.replicate_commands(),
  redis.acl_check_cmd("get", "a")
redis.call("set", "a", 1), redis.call("get", "a"), redis.call("get", "none"), redis.call("incr", "a"),
  redis.pcall("lpop", "a")
redis.call("zadd", "z", 0.1, "m", 1 / 0, "n"), redis.call("zscore", "z", "m"),
  redis.call("zrange", "z", 0, -1, "withscores")
redis.call("hset", "h", "f", "v"), redis.call("hgetall", "h"), redis.call("hmget", "h", "x", "f"),
  redis.call("lpop", "no", 2)
redis.call("xadd", "x", "1-1", "f", "v"), redis.call("xread", "streams", "x", 0)
redis.setresp(3), redis.call("get", "none"), redis.call("hgetall", "h"), redis.call("zscore", "z", "m")
redis.setresp(3), redis.call("sadd", "s", "a"), redis.call("smembers", "s"), redis.call("zpopmin", "z", 1)
redis.setresp(3), redis.call("hmget", "h", "x", "f"), redis.call("xread", "streams", "x", 0)
redis.call("select", 1), redis.call("get", "a"), redis.pcall("select", 16), redis.pcall("select", "x")
redis.call("get", "a"), pcall(redis.call, "lpop", "a")
xpcall(function() redis.call("lpop", "a") end, type)
redis.pcall("blpop", "none", 0), redis.pcall("blmove", "none", "b", "left", "left", 0),
  redis.pcall("bzpopmin", "none", 0)
redis.pcall("xread", "block", 0, "streams", "x", "$"), redis.pcall("xread", "block", 0, "streams", "x", 0)
]==]

-- One script a line.
corpus.scripts = [==[
return
return 1, 2
return { 1.9, -1.9, "a", true, false, { {} }, type, cjson.null, nil, 5 }
return { { ok = "a\nb" }, { err = "X y\r\n" }, { err = "-x" }, { ok = 1 }, { double = 1.5 }, { big_number = "12" } }
return { { map = { a = 1, b = { 2 } } }, { map = { c = false } }, { set = { a = 1, b = 1 } }, { map = {} } }
return { verbatim_string = { format = "txt", string = "a" } }
return setmetatable({}, { __index = function() return "x" end })
return { _G, redis }
redis.setresp(3) return { true, false, redis.call("get", "none") }
KEYS[1] = 1 return { KEYS, ARGV }
return redis.status_reply("fine")
return redis.status_reply()
return { redis.error_reply("x"), redis.error_reply("-x y"), redis.error_reply("X y\r\n"), redis.error_reply("") }
return redis.error_reply(1)
redis.call("set", "kept", 1) error("after a write")
return redis.call("get", "kept")
return redis.call("lpop", "kept")
local reply = redis.call("lpop", "kept") return reply
return redis.pcall("lpop", "kept")
return redis.call()
return redis.call("nope")
return redis.call(1)
return redis.call("get")
return redis.call("get", {})
return redis.call("set", "a", nil)
return redis.call("multi")
return redis.call("eval", "return 1", 0)
return redis.sha1hex()
return redis.sha1hex({})
return redis.log(redis.LOG_DEBUG, "a", 1)
redis.log(1)
redis.log("a", "b")
redis.log(9, "b")
redis.setresp(4)
redis.setresp()
redis.set_repl()
redis.set_repl(9)
return redis.set_repl(redis.REPL_ALL)
return redis.acl_check_cmd("nope")
error()
error(12)
error(true)
error("a\nb")
error({ err = "MINE text" })
error(redis.error_reply("x"))
return x
return os.time()
return _G[1]
return _G[{}]
return loadstring("return x")()
x = 1
function f() end
redis = nil
redis.call = nil
string.x = 1
rawset(_G, "a", 1)
setmetatable(_G, {})
table.insert(math, 1)
local a return a.b
local close = 1 close()
local t = {} t.a.b = 1
local t = {} t.a()
local t = {} t:a()
local t = {} t[1]()
local u local function f() return u + 1 end f()
local t = {} return "a" .. t.b
return "a" + 1
return 1 .. {}
return #5
return 1 < "a"
return {} < {}
local t = {} t[nil] = 1
local function f() return 1 + f() end f()
for i = {}, 2 do end
for i = 1, nil do end
for k in nil do end
for k in pairs(nil) do end
return +
return 1 // 2
return 1 << 2
return "a
return 1e
if x then
::a::
]==]

-- Fills tables in several ways, with keys that depend on ARGV[1].
corpus.keys = [[
math.randomseed(ARGV[1])
local made, listed, fields = {}, {}, {}
for i = 1, math.random(40) do
  local name = ("k"):rep(math.random(50)) .. math.random(1000)
  made[name], fields[i] = math.random(4) > 1 and i or nil, ("%q:%d"):format(name, i)
end
local decoded = cjson.decode("{" .. table.concat(fields, ",") .. "}")
local unpacked = cmsgpack.unpack(cmsgpack.pack(decoded))
local built = loadstring("return {" .. table.concat(fields, ","):gsub('(%b""):', "[%1]=") .. "}")()
unpacked.one, unpacked.two, built.more = 1, 2, 3
for name in pairs(made) do listed[#listed + 1] = name end
table.sort(listed)
local packed = cmsgpack.pack(built)
return { listed, cjson.encode(decoded), cjson.encode(unpacked), #packed, cjson.encode(cmsgpack.unpack(packed)) }
]]

-- One command a line, with | between its words. LIBRARY stands for FUNCTION LOAD and a first line.
corpus.commands = [==[
EVAL|return { KEYS, ARGV }|2|a|b|c
EVAL|return 1|-1
EVAL|return 1|2|a
EVAL|return 1|x
EVAL|\n\nerror("x")|0
EVAL|local function f()\nredis.call("nope")\nend\nf()|0
EVALSHA|x|0
EVALSHA|e0e1f9fabfc9d4800c877a703b823ac0578ff8db|0
SCRIPT|LOAD|return 1
EVALSHA|E0E1F9FABFC9D4800C877A703B823AC0578FF8DB|0
EVALSHA_RO|e0e1f9fabfc9d4800c877a703b823ac0578ff8db|0
SCRIPT|EXISTS|e0e1f9fabfc9d4800c877a703b823ac0578ff8db|x
SCRIPT|FLUSH|async
SCRIPT|EXISTS|e0e1f9fabfc9d4800c877a703b823ac0578ff8db
EVAL_RO|return 1|0
EVALSHA|e0e1f9fabfc9d4800c877a703b823ac0578ff8db|0
EVAL_RO|return redis.call("set", "a", 1)|0
EVAL_RO|return redis.call("publish", "a", 1)|0
EVAL|return { "sent", redis.call("publish", "a", 1) }|0
EVAL_RO|return { redis.call("get", "a"), redis.call("scan", 0) }|0
SCRIPT|LOAD|return +
SCRIPT|LOAD
SCRIPT|EXISTS
SCRIPT|FLUSH|x
SCRIPT|KILL
SCRIPT|nope
EVAL|#!lua\nreturn redis.call("set", "a", 1)|0
EVAL|#!lua flags=no-writes,allow-stale\nreturn redis.call("set", "a", 1)|0
EVAL|#!lua flags=\nreturn 1|0
EVAL_RO|#!lua\nreturn 1|0
EVAL_RO|#!lua flags=no-writes\nreturn 1|0
EVAL|#!lua|0
EVAL|#!js\nreturn 1|0
EVAL|#!lua x=1\nreturn 1|0
EVAL|#!lua flags=x\nreturn 1|0
MULTI
EVAL|redis.call("set", "a", 2) error("x")|0
EVAL|return redis.call("get", "a")|0
EXEC
FUNCTION|LOAD|x
FUNCTION|LOAD|#!lua
FUNCTION|LOAD|#!lua\n
FUNCTION|LOAD|#!js name=a\n
FUNCTION|LOAD|#!lua name=a x=1\n
FUNCTION|LOAD|#!lua name=a name=b\n
FUNCTION|LOAD|#!lua name=a-b\n
FUNCTION|LOAD|x|y
LIBRARY
LIBRARY +
LIBRARY x = 1
LIBRARY local x = string.len
LIBRARY redis.register_function()
LIBRARY redis.register_function(1)
LIBRARY redis.register_function("a", 1)
LIBRARY redis.register_function({}, 1)
LIBRARY redis.register_function("a-b", function() end)
LIBRARY redis.register_function {}
LIBRARY redis.register_function { x = 1 }
LIBRARY redis.register_function { function_name = "a" }
LIBRARY redis.register_function { function_name = {} }
LIBRARY redis.register_function { callback = 1 }
LIBRARY redis.register_function { flags = 1 }
LIBRARY redis.register_function { flags = { "x" } }
LIBRARY for i = 1, 2 do redis.register_function("a", function() end) end
LIBRARY local n = 10 / 2 redis.register_function("f", function(k, a) return { k, a, n .. "",
  redis.call("incr", k[1]) } end)
LIBRARY redis.register_function("g", function() end)
FUNCTION|LOAD|#!lua name=b\nredis.register_function("F", function() end)
FCALL|F|1|n|b
FCALL_RO|f|0
FCALL|f|0
FCALL|nope|0
FCALL|f|x
FCALL|f|-1
FCALL|f|3
FUNCTION|LIST|WITHCODE
FUNCTION|LOAD|REPLACE|#!lua name=a\nredis.register_function("k", function() return KEYS end)
FCALL|f|0
FCALL|k|0
FUNCTION|DELETE|a
FUNCTION|DELETE|a
LIBRARY redis.register_function { function_name = "r", description = "d", flags = { "no-writes" },
  callback = redis.log }
FUNCTION|LIST|LIBRARYNAME|A*
FUNCTION|LIST|LIBRARYNAME|b
FUNCTION|LIST|LIBRARYNAME
FUNCTION|LIST|x
FUNCTION|FLUSH|x
FUNCTION|FLUSH
LIBRARY redis.register_function { function_name = "r", flags = { "no-writes" }, callback = function() return 1 end }
FCALL_RO|r|0
FUNCTION|KILL
FUNCTION|DELETE
FUNCTION|nope
]==]

return corpus
