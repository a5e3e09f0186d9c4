-- http.parse_multipart with the forms of real clients.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local sha256 = require "moonclave.sha256"
local shell = require "support.shell"

local API = [[
local http, sha256 = require "moonclave.http", require "moonclave.sha256"
return { routes = { ["POST /upload"] = function(request)
  local seen = {}
  for i, part in ipairs(assert(http.parse_multipart(request))) do
    seen[i] = { part.name, sha256.hex(part.body), part.filename, part.headers["content-type"] }
  end
  return 200, seen
end } }]]

local FILENAME, CONTENTS = 'é "a"\\ 5%.png', ("\0\255\r\n\r\n--\r\n"):rep(150000)

local SCRIPT = [[
import { readFileSync } from "node:fs";
const [name, url] = process.argv.slice(2), body = new FormData();
body.append("tag", "ü");
body.append("tag", "");
body.append("file", new Blob([readFileSync(name)], { type: "image/png" }), name);
console.log(await (await fetch(url, { method: "POST", body })).text());]]

local CLIENTS = {
  curl = "curl -s -F tag=ü -F tag= -F " .. shell.quote("file=@" .. FILENAME),
  node = "node upload.mjs " .. shell.quote(FILENAME),
}

describe("a multipart form", function()
  for program, command in pairs(CLIENTS) do
    local test = shell.run("command -v " .. program) == 0 and cluster.it or pending
    test("from " .. program .. " reaches a handler with its names and bytes", function()
      local c <close> = cluster.new { nodes = 1 }
      c.app = c.folder .. "/app"
      shell.write_files(c.app, { ["fsm.lua"] = "return { commands = {} }", ["api.lua"] = API })
      shell.write_files(c.folder, { [FILENAME] = CONTENTS, ["upload.mjs"] = SCRIPT })
      c:start()
      local url = ("http://127.0.0.1:%d/upload"):format(c.nodes.n1.http_port)
      local output =
        shell.must("cd '%s' && LD_PRELOAD= timeout 60 %s %s", c.folder, command, url)
      assert.same({
        { "tag", sha256.hex "ü" },
        { "tag", sha256.hex "" },
        { "file", sha256.hex(CONTENTS), FILENAME, "image/png" },
      }, json.decode(output))
    end)
  end
end)
