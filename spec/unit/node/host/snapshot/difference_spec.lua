-- The first key at which two states differ, as operators see it.
local base = require "native.base"
local host = require "native.host"

local function snapshot(state)
  return "\x80\x80" .. (type(state) == "table" and base.pack(state) or state)
end

local function x(count) return ("x"):rep(count) end

local function quoted(text) return '"' .. text .. '"' end

describe("the difference of two states", function()
  for name, case in pairs {
    ["is not reported if the states are equal"] = { { a = { 1 } }, { a = { 1 } } },
    ["is reported with the path of the first key that differs"] = {
      { a = 1, b = { 5, 6, 7 } },
      { a = 1, b = { 5, 8, 9 } },
      "b.2",
      "6",
      "8",
    },
    ["shows a missing key"] = { { a = 1, c = 2 }, { b = 1, c = 2 }, "a", "1", "missing" },
    ["shows a missing last key"] = { { a = 1, b = 2 }, { a = 1 }, "b", "2", "missing" },
    ["shows a missing element"] = { { 1, true }, { 1 }, "2", "true", "missing" },
    ["is searched for in the app's data before the timers"] = {
      "\xc3\x91\x01\x91\x05",
      { 2 },
      "1",
      "1",
      "2",
    },
    ["is reported if only the hash of the SQL rows differs"] = {
      "\xc3\x90\x96\0\0\0\0\0\1",
      "\xc3\x90\x96\0\0\0\0\0\2",
      "(the hash of the SQL rows)",
      "1",
      "2",
    },
    ["is reported if only the timers differ"] = {
      "\xc3\x91\x01\x91\x05",
      "\xc3\x91\x01\x91\x06",
      "(timers).1",
      "5",
      "6",
    },
    ["ignores bytes after the state"] = { "\x91\x01\x02", "\x91\x01\x03" },
    ["treats the keys after the end of a truncated state as missing"] = {
      "\x82\xa1a\x01\xa1b",
      { a = 1, b = 2 },
      "b",
      "missing",
      "2",
    },
    ["tells an empty array from an empty object"] = {
      "\x91\x90",
      "\x91\x80",
      "1",
      "an array",
      "an object",
    },
    ["tells floats from integers"] = { { 1.0 }, { 1 }, "1", "1.0", "1" },
    ["shows an array"] = { { { 1 } }, { 0.5 }, "1", "an array", "0.5" },
    ["shows an object"] = { { { a = 1 } }, { false }, "1", "an object", "false" },
    ["escapes bytes that are not printable"] = {
      { "\31 ~\127" },
      "\x91\xc0",
      "1",
      [["\x1f ~\x7f"]],
      "null",
    },
    ["cuts a long key"] = { { [x(49)] = 1 }, { [x(49)] = 2 }, x(48) .. "...", "1", "2" },
    ["cuts a long string"] = {
      { x(25) },
      { x(23) .. "y" },
      "1",
      quoted(x(24) .. "..."),
      quoted(x(23) .. "y"),
    },
    -- The number after the shorter string is encoded as an "x".
    ["shows long strings from shortly before the first byte that differs"] = {
      { x(24), 120 },
      { x(26) },
      "1",
      quoted("..." .. x(8)),
      quoted("..." .. x(10)),
    },
  } do
    it(name, function()
      local a, b = snapshot(case[1]), snapshot(case[2])
      assert.same({ case[3], case[4], case[5] }, { host.difference(a, b) })
      assert.same({ case[3], case[5], case[4] }, { host.difference(b, a) })
    end)
  end

  it(
    "is not reported for a malformed snapshot",
    function() assert.same({}, { host.difference("\x92\x01\xc1", snapshot { 2 }) }) end
  )
end)
