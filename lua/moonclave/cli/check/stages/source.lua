-- The first stage applies the rules that read the source. It keeps their findings, because a deploy
-- may run the sequence again for the running version, with more calls.
local analyser = require "moonclave.cli.check.analyser"
local append = require "moonclave.base.collections".append

---@param app moonclave.cli.check.subject
---@param findings moonclave.cli.check.finding[]
return function(app, findings)
  app.in_source = app.in_source or analyser.find(app, app.origins)
  append(findings, app.in_source)
end
