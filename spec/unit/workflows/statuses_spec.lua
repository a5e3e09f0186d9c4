-- The HTTP status of an action's error decides whether the runner repeats the call.
require "moonclave.sim" -- lets `require` find the deployed modules

local run_action = require "moonclave.worker.runner.action"

-- Returns the answers for an action that returns the error, and for one that raises it.
local function answers(err)
  local call = { key = "k", token = 1 }
  return {
    (run_action(function() return nil, err end, call)),
    (run_action(function() error(err) end, call)),
  }
end

local function assert_repeated(err)
  for _, answer in ipairs(answers(err)) do
    assert.same({ key = "k", token = 1, failure = "no" }, answer)
  end
end

local function assert_final(err)
  for _, answer in ipairs(answers(err)) do
    assert.same({ key = "k", token = 1, error = { code = "no", status = err.status } }, answer)
  end
end

describe("an action's error", function()
  for _, status in ipairs { 303, 408, 409, 425, 429, 500, 503 } do
    it(
      ("with the status %d is repeated"):format(status),
      function() assert_repeated { code = "no", status = status } end
    )
  end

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
        setmetatable({ code = "no", status = 409 }, { __name = "moonclave.rejection" })
      )
    end
  )

  local function cluster_answer(code, refusals)
    local err = setmetatable({ code = code }, { __name = "moonclave.error" })
    return (run_action(function() return nil, err end, { refusals = refusals }))
  end

  it("is a refusal if the cluster has not executed a request, and may do so later", function()
    for code in
      ("disk_full not_leader overloaded shutting_down state_full unavailable"):gmatch "%S+"
    do
      assert.same({ failure = code, refused = true }, cluster_answer(code, 0))
    end
    for code in ("bad_request command_failed commit_unknown timeout too_large"):gmatch "%S+" do
      assert.same({ failure = code }, cluster_answer(code, 0))
    end
  end)

  it(
    "is an ordinary failure for a module of release 0.4.0, which knows no refusals",
    function() assert.same({ failure = "state_full" }, cluster_answer "state_full") end
  )
end)
