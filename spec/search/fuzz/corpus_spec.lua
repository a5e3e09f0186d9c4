-- Replays every input that the fuzzer has kept. No assertion of the node or of fuzz.c may fail.
local shell = require "support.shell"

describe("the fuzzing corpus", function()
  for _, target in ipairs { "http", "calls", "public", "rpc", "frames", "hello", "cells" } do
    it("of " .. target .. " replays without a crash or a failed assertion", function()
      local folder <close> = shell.folder()
      shell.must("lua5.4 spec/search/fuzz/corpus.lua unpack %s '%s'", target, folder.path)
      local text = shell.must(
        "timeout 300 '%s/spec/fuzz' %s '%s' '%s'/[0-9]*",
        os.getenv "MOONCLAVE_BUILD" or "build",
        target,
        folder.path,
        folder.path
      )
      local inputs, proposals = text:match "(%d+) inputs, (%d+) proposals"
      assert.is_true(tonumber(inputs) > 50, text)
      -- inputs reach the log
      local has_requests = target ~= "frames" and target ~= "hello" and target ~= "cells"
      assert.equal(has_requests, tonumber(proposals) > 10, text)
      if target ~= "public" then return end
      for _, kind in ipairs { "served", "signed in", "cross%-origin", "forwarded" } do
        assert.is_true(tonumber(text:match("(%d+) " .. kind)) > 0, text)
      end
    end)
  end
end)
