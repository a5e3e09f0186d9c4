-- The server's tools. Each call is a workflow, so `run` gets data and time only through `flow`.
-- It returns text or a list of MCP content. The model sees a rejection as the tool's error.
local tools = {}

tools.countdown = {
  description = "Waits for some seconds, and reports its progress.",
  arguments = { seconds = { type = "integer", min = 1, max = 300 } },
  run = function(flow, args, client)
    for second = 1, args.seconds do
      flow:sleep(1000)
      client.progress(second, args.seconds)
    end
    return "the time is up"
  end,
}

tools.book = {
  description = "Holds a seat, and books it when the user has given a name for the ticket.",
  arguments = { seat = { type = "integer", min = 1, max = 100 } },
  run = function(flow, args, client)
    flow:command("hold", { seat = args.seat }, { compensation = "release" })
    local answer = client.ask("elicitation/create", {
      message = "Whose name goes on the ticket?",
      requestedSchema = { type = "object", properties = { name = { type = "string" } } },
    })
    -- The answer is unchecked input, and wrong arguments in a step would be a bug.
    local content = answer.action == "accept" and answer.content
    local name = type(content) == "table" and content.name
    if type(name) ~= "string" or #name > 100 or not utf8.len(name) then
      error { code = "declined", message = "the user gave no name of up to 100 bytes" }
    end
    flow:command("sell", { seat = args.seat, name = name })
    return ("seat %d is booked for %s"):format(args.seat, name)
  end,
}

return tools
