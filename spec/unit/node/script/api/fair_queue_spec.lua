describe("the queue of password hashes", function()
  it("starts a new client's job within one round while ten others keep it full", function()
    local enter = require "moonclave.worker.fair_queue"({}, 4, 64)
    local jobs = {}
    for i = 0, 639 do
      jobs[#jobs + 1] = enter(i // 64)
    end
    local function finish_one()
      for at, job in ipairs(jobs) do
        if job.runs then
          table.remove(jobs, at):__close()
          return table.insert(jobs, enter(job.client))
        end
      end
    end
    for _ = 1, 30 do
      local honest <close> = enter "honest"
      for _ = 1, 11 do
        if not honest.runs then finish_one() end
      end
      assert.is_true(honest.runs)
    end
  end)
end)
