-- The HTTP status of an action's error decides whether the runner repeats the call.
require "moonclave.sim" -- lets `require` find the deployed modules

local run_action = require "moonclave.runner.action"

-- Returns the answers for an action that returns the error, and for one that raises it.
local function answers(err)
  local call = { key = "k", token = 1, action = "work" }
  return {
    (run_action(function() return nil, err end, call)),
    (run_action(function() error(err) end, call)),
  }
end

local function assert_repeated(err)
  for _, answer in ipairs(answers(err)) do
    local as_bug = (err.status == 303 or err.status == 500) and 500 or nil
    assert.same({ key = "k", token = 1, failure = "no", status = as_bug }, answer)
  end
end

local function assert_final(err, from_cluster)
  local status = err.status ~= 409 and err.status or nil
  for _, answer in ipairs(answers(err)) do
    local rejection = { code = "no", status = status, from_cluster = from_cluster }
    assert.same({ key = "k", token = 1, error = rejection }, answer)
  end
end

describe("an action's error", function()
  for _, status in ipairs { 303, 408, 409, 425, 429, 500, 503 } do
    it(
      ("with the status %d is repeated"):format(status),
      function() assert_repeated { code = "no", status = status } end
    )
  end

  it("ends the call if public_only has rejected the URL", function()
    local err = { code = "http_not_public", status = 502 }
    for _, answer in ipairs(answers(err)) do
      assert.same({ key = "k", token = 1, error = { code = err.code } }, answer)
    end
  end)

  for _, status in ipairs { 400, 402, 404, 422, 499 } do
    it(
      ("with the status %d ends the call"):format(status),
      function() assert_final { code = "no", status = status } end
    )
  end

  it("with a code and no status ends the call", function() assert_final { code = "no" } end)

  it(
    "with the status 409 ends the call if a command of the app has rejected it",
    function()
      assert_final(
        setmetatable({ code = "no", status = 409 }, { __name = "moonclave.rejection" }),
        true
      )
    end
  )
end)
