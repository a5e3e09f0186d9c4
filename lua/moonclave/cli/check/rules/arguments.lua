-- Finds the arguments that a function of the program does not take.
local annotations = require "moonclave.cli.check.rules.annotations"
local collections = require "moonclave.base.collections"

-- The tables whose functions raise an error for a second table of options (worker/surplus.lua).
local REJECT_SURPLUS = { cluster = true, http = true, jwt = true, moonclave = true }
local CLAIM = "`claims` cannot require a value of `%s`: list the names to copy, and test their "
  .. "values yourself"
local NO_EFFECT = "`%s` has no effect on a verifier with this kind of key: leave it out"
local HTTP2 = "%s runs %s, which rejects the option `http2`: upgrade that member first"

-- Returns the file in kit/meta that may describe the function of a call.
local function annotations_for(program, call)
  local module, is_of_fsm = call.name:match "^(%w+)%.", program.fsm.has[call.node.path]
  if module == "ctx" then return is_of_fsm and not program:may_be_own(call) and "fsm" end
  if not module then return is_of_fsm and "fsm" end
  return not (is_of_fsm and module == "moonclave") and annotations.FILES[module]
end

-- The state machine's functions cannot reject a surplus argument, because that would change the
-- results of commands in the log. The functions of api.lua reject a table after their options.
local function check_surplus(program, call, parameters, report)
  local surplus = call.arguments[#parameters + 1]
  if not surplus then return end
  -- A nested call or `...` may have no results.
  if surplus.kind == "call" or surplus.kind == "other" and not surplus.operator then return end
  local value = program:resolve(surplus)
  local has_options = REJECT_SURPLUS[call.name:match "^%w+"]
    and parameters[#parameters] == "options"
  local certainty = value.items and value.items[1] and "always" or "maybe"
  local text = "%s(%s) takes no further argument: remove it"
  if has_options then text = text .. ", or merge it into the options" end

  report(surplus, "argument", text:format(call.name, table.concat(parameters, ", ")), {
    unknown = ("argument %d of %s"):format(#parameters + 1, call.name),
    raises = has_options and not value.value and certainty or nil,
  })
end

-- Loading api.lua does not reach the calls of moonclave.jwt that are in handlers.
local function check_claims(program, options, report)
  local claims = (program:resolve(options).fields or {}).claims
  for _, item in ipairs(claims and program:resolve(claims).items or {}) do
    if item.field and not tonumber(item.field) then
      local more = { unknown = "claim " .. item.field, raises = "always" }
      report(options, "argument", CLAIM:format(item.field), more)
    end
  end
end

-- Finds the options that jwt.verifier rejects for its kind of key. A secret or key beside an issuer
-- and an audience may be nil, so the kind of such a verifier is not known.
local function check_verifier(program, options, report)
  local fields, unused = program:fields_of(options) or {}, { "key_id", "lifetime_s" }
  if fields.secret or fields.key then
    unused = fields.issuer and fields.audience and {} or { "ca_file" }
  end

  for _, name in ipairs(unused) do
    local value = fields[name]
    if value then
      local is_certain = program:constant(value.operator == "or" and value.right or value)
      report(options, "argument", NO_EFFECT:format(name), {
        unknown = ("option %s of jwt.verifier"):format(name),
        raises = is_certain and "always" or "maybe",
      })
    end
  end
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program, member = app.program, app.old_member
  for _, call in ipairs(program.all.calls) do
    local file = call.name and annotations_for(program, call)
    local scope = file and (annotations.of(file)[call.name] or {}).scope
    local options = scope and not scope.is_vararg and call.arguments[#scope.parameters]
    if scope and not scope.is_vararg then
      check_surplus(program, call, collections.pluck(scope.parameters, "name"), report)
    end
    if options and file == "jwt" then check_claims(program, options, report) end
    if options and call.name == "jwt.verifier" then check_verifier(program, options, report) end

    local request = member and call.name == "http.request" and call.arguments[1]
    if request and (program:fields_of(request) or {}).http2 then
      local text = HTTP2:format(member.id, member.version)
      report(request, "argument", text, { unknown = "option http2" })
    end
  end
end
