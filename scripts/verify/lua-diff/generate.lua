-- Random programs from a grammar: $x stands for a choice of rules.x. A seed gives the same text in
-- every Lua 5.4.
local function list(text)
  local items = {}
  for item in text:gmatch("%s*([^;]+)") do
    items[#items + 1] = item
  end
  return items
end

local leaves = {
  i = list "0;1;2;3;(-1);7;64;255;n;math.maxinteger;math.mininteger",
  f = list "0.$d$d$d;$d$d.$d$d;$d.$d$de$d;(-0.0);1e308;5e-324;(0/0);math.huge;math.pi;999999.5",
  s = list [["";"a b";"$d$d";"0x1p$d";"$d.$d$de-3$d$d";"0x$d.$d$dp-107$d";
    "\u{20AC}x";"a\x80";"\0z";utf8.charpattern]],
  t = list "{};{3,1,2};{1,nil,3};{a=1};word",
  v = list "nil;true;mode;$i;$f;$s",
}
local rules = {
  d = list "0;1;2;3;4;5;6;7;8;9",
  o = list "+;-;*;//;%",
  b = list "&;|;~;<<;>>",
  c = list "<;<=;==;>",
  p = list [["%a+";"(.)(.?)";"%d*$";"()";"[^a]-b";"%f[%w]";"("]],
  k = list [[">d";"<f";"l";"!j";"T";"i3";"n"]],
  g = list "-;+;#;0;1",
  e = list "e;E;f;g;G;s",
  u = list "d;i;o;u;x;X",
  m = list "sin;cos;tan;asin;acos;atan;exp;log;sqrt;abs;ceil;floor;modf;deg;rad",
  i = list [[($i $o $i);($i $b $i);($d $b (mode or $d));#$s;#$t;rawlen($t);select("#",$v,$v);string.len($s);
    utf8.len($s);utf8.offset($s,$i);utf8.codepoint($s,$i);string.byte($s,$i);string.packsize($k);math.tointeger($v)]],
  f = list [[($f $o $f);($f/$i);($f^$f);math.$m($f);math.log($f,$f);math.fmod($f,$f);math.max($f,$i);math.min($f,$f);
    tonumber($s)]],
  s = list [[($s .. $f);tostring($f);type($v);string.sub($s,$i,$i);string.rep($s,$d);string.upper($s);string.lower($s);
    string.reverse($s);string.char($i);utf8.char($i);string.gsub($s,$p,$s);string.pack($k,$f);table.concat($t,$s);
    string.format("%#g %a",$f,$f);string.format("%q %q",$f,$v);string.format("%$g$d$e",$f);
    string.format("%$g.$d$e %.$d$d$e",$f,$f);string.format("%$g$d.$d$u",$i);string.format("%$dd %x",$i,$i)]],
  t = list "{$v,$v,$v};table.pack($v,$v);table.move($t,1,$d,$d,{});rawset({},$i,$v)",
  v = list [[$i;$f;$s;($f $c $i);($s $c $s);($v and $v or $v);word[n $c $d];math.type($f);math.ult($i,$i);
    rawequal($v,$v);rawget($t,$v);string.find($s,$p);string.match($s,$p);string.unpack($k,$s);table.unpack($t);
    assert($v);getmetatable($t);next({$v});(function(...) return $v,... end)($v)]],
  -- Only the sandbox has these.
  y = list [[out(count(state.t),#copy(state.t));for k,v in range(state.t,{from=$i})do out(k,v) end;
    out(key($f,$s,$i));out(unkey(key($f,$s)));out(unkey($s));out(at(state.t,$i));out(rank($t,$v));
    out(count(state.t,{after=$i}));for k,v in range($t,{to=$v,reverse=$v}) do out(k,v) end;
    out(os.date("!%c %G %V",$i));out(os.time({year=20$d$d,month=$i,day=$v}));out(debug.getinfo($d).currentline);
    out(xpcall(function() $x end,debug.traceback));out(debug.traceback($v,$d));
    out(moonclave._savepoint(function() moonclave._as_app() state.x=$v $x end,type)) out(state.x);
    out(moonclave._savepoint(function() moonclave.on_rollback(function() state.x=$d end) $x end,type)) out(state.x);
    out(moonclave._deferrable(function() $x end,type)) out(math.type(moonclave._app_hash())) out(moonclave._hash($v));
    out(moonclave.try(function() $x end)) out(moonclave.try(error,{code="no"}));
    out(moonclave._with_fresh_libraries(function() $x end)) out(pcall(moonclave._report_bug,"job","a",$v));
    out(moonclave._limited(1000,function() for n=1,$d$d do $x end end,type));
    out(moonclave._stoppable(function() out(moonclave._pure($v)) $x pcall(moonclave._stop,$v) $x end,type));
    out(range({$t},{fields={$i,$v}})());
    out(math.random($i));out(require("moonclave").object(),moonclave.array());log($v)]],
  x = list [[out($v);out($f);out($s);out($i);state.x=$v out(state.x);if $v then $x else $x end;for n=1,3 do $x end;
    if null then state.t=$t $y end;for i=1,16 do out(($d.$d$d+i/97)^$d.$d$d) end;
    for k,v in pairs({$v,$v}) do out(k,v) end;for k,v in ipairs($t) do out(k,v) end;
    for k,v in utf8.codes($s) do out(k,v) end;for v in string.gmatch($s,$p) do out(v) end;
    local t={$i,$i} table.insert(t,$i) table.sort(t) out(table.remove(t),t[1]);out(pcall(error,$v));
    out(xpcall(function() $x end,type));out(load("return " .. $i)());do local c <close> = object() $x end;
    for k in next,{1},nil,object() do local function f() return k end $x break end out(0);
    out(object()+$v,object()[$v],object() .. $v)]],
}
local constants = {}
for i = 1, 260 do
  constants[i] = i .. ".5"
end
local many = "local _={" .. table.concat(constants, ",") .. "} "

return function(seed)
  local function below(n)
    seed = (seed ~ seed >> 29) * 6364136223846793005 + 1442695040888963407
    return (seed >> 33) % n
  end
  local function expand(name, depth)
    local from = below(4) < depth - 1 and leaves[name] or rules[name]
    return (
      from[below(#from) + 1]:gsub("%$(%a)", function(inner) return expand(inner, depth + 1) end)
    )
  end
  local body = expand("x", 0)
  local large = below(32) == 0
  return "local state,out,object=... local word={[true]=1,[false]=2} return function(n,mode) "
    .. (large and many or "")
    .. body
    .. " end",
    (large and "--[[260 constants]] " or "") .. body
end
