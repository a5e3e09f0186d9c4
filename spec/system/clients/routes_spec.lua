-- What deploys, OpenAPI and `moonclave types` make of declared routes.
local cluster = require "support.cluster"
local shell = require "support.shell"

local FSM = [[
local function add(state, note)
  table.insert(state, note)
  return note
end
local function list(state) return state end
return { commands = { add = add }, queries = { list = list } }]]

local API = [[
local cluster, routes = require "moonclave.cluster", {}
local TEXT = { type = "string", max = 9 }
local NOTE = { board = "integer", text = TEXT }
-- Pins a note to a board.
routes["POST /boards/:number"] = {
  access = "public",
  params = { number = "integer" },
  body = { text = TEXT, color = { type = "string?", one_of = { "red", "blue" } },
    due = "integer?" },
  status = 201,
  result = NOTE,
  handler = function(request)
    request.data.board = request.params.number
    return 201, cluster.command("add", request.data)
  end,
}
routes["GET /boards/:id"] = {
  query = { at = { type = "list", items = "integer" } },
  result = { type = "list", items = NOTE },
  handler = function(request)
    local notes, found = cluster.query "list", {}
    for i, position in ipairs(request.query.at) do found[i] = notes[position] end
    return 200, found
  end,
}
routes["GET /hidden"] = { access = "internal", query = {}, handler = print }
return { routes = routes }]]

-- tsc fails unless each line after @ts-expect-error has an error.
local PROGRAM = [[
import { Api } from "./Api.js";
import type { App } from "./app.js";
type Post = App["routes"]["POST /boards/:number"];
const { boards } = new Api({ baseUrl: "http://127.0.0.1:%d" });

const body: Post["body"] = { text: "milk", color: "red", due: null };
const note: Post["result"] = (await boards.postBoardsByNumber(7, body)).data;
await boards.postBoardsByNumber(note.board, { text: "tea" });
const { data } = await boards.getBoardsById("7", { at: [2, 1] });
console.log(JSON.stringify(note), data.map(note => note.text).join());

const show = (response: Response) => console.log(response.status);
// @ts-expect-error
await boards.postBoardsByNumber("seven", body).catch(show);
// @ts-expect-error
await boards.postBoardsByNumber(7, { text: "a", color: "green" }).catch(show);
// @ts-expect-error
await boards.getBoardsById("7", {}).catch(show);
// @ts-expect-error
data[0].color;
// @ts-expect-error
body.text = null;
// @ts-expect-error
type Hidden = App["routes"]["GET /hidden"];
]]

local function types_of(app, language)
  local code, text, problem = shell.moonclave { "types", app, "--language", language }
  assert.equal(0, code, problem)
  return text
end

describe("declared routes #extra", function()
  cluster.it(
    "are in a deploy's report, and in a client that is generated from OpenAPI",
    function()
      local c <close> = cluster.new { nodes = 1 }
      c.app = c.folder .. "/app"
      shell.write_files(
        c.app,
        { ["fsm.lua"] = FSM, ["api.lua"] = (API:gsub("public", "admin")) }
      )
      c:start()
      shell.write(c.app .. "/api.lua", API)
      local _, report = cluster.moonclave("deploy", c.app, "--yes", "--addr=" .. c:address "n1")
      assert.matches("admin -> public: POST /boards/:number", report, 1, true)
      shell.write_files(c.folder, {
        ["openapi.json"] = c:http("n1", "GET", "/v1/openapi.json").body,
        ["package.json"] = '{ "type": "module" }',
        ["app.d.ts"] = types_of(c.app, "typescript"),
        ["main.ts"] = PROGRAM:format(c.nodes.n1.http_port),
      })
      local _, output = shell.run(
        "cd '%s' && '%s/build/clients/node_modules/.bin/swagger-typescript-api' >/dev/null"
          .. " generate --path openapi.json"
          .. " && '%s/build/linters/node_modules/typescript-7/bin/tsc' --strict"
          .. " --module nodenext --target es2022 --skipDefaultLibCheck main.ts && node main.js",
        c.folder,
        shell.here,
        shell.here
      )
      assert.equal('{"board":7,"text":"milk"} tea,milk\n400\n400\n400\n', output)
      assert.matches(
        "Pins a note to a board.",
        cluster.read_file(c.folder .. "/Api.ts"),
        1,
        true
      )
    end
  )

  it("have types for Python", function()
    local folder <close> = shell.folder()
    require("support.clients.packages").link(folder.path)
    shell.write_files(folder.path .. "/app", { ["fsm.lua"] = FSM, ["api.lua"] = API })
    local program = types_of(folder.path .. "/app", "python")
      .. [[

assert PostBoardsNumberBody.__required_keys__ == {"text"}
assert t.get_type_hints(PostBoardsNumberBody)["color"] == t.Optional[t.Literal["red", "blue"] ]
assert t.get_type_hints(PostBoardsNumberBody)["due"] == t.Optional[int]
assert GetBoardsIdResult == list[GetBoardsIdResultItem]
]]
    shell.must("cd '%s' && /usr/bin/python3 -c %s", folder, shell.quote(program))
  end)
end)
