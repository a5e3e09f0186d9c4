-- An app's files as editors and other systems save them.
local fsm = require "moonclave.fsmcore"
local list_left_out = require "moonclave.cli.check.bundle.left_out"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = "return { commands = {}, queries = { one = function() return 1 end } }"
local COPIES = {
  "app.js~",
  "app.js.~1~",
  "#app.js#",
  "~$terms.docx",
  "app.bak",
  "js/APP.JS.BAK",
  "app.js.orig",
  "app.js.rej",
  "app.js.swp",
  "app.js.old",
  "app.js.save",
  "app.js.save.1",
  "app.js.tmp",
  "app.js___jb_old___",
  "page.lua~",
}
local ORIGINALS = {
  "app.js",
  "movie.swf",
  "v1.2/game.save",
  "a.orig.tar.gz",
  "old.html",
  "~ann/a~b.txt",
  "#1.txt",
}

local function url_of(name)
  return "/" .. name:gsub("[^%w./]", function(byte) return ("%%%02X"):format(byte:byte()) end)
end

describe("an app", function()
  local folder
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  local function write(files)
    shell.write_files(folder.path, files)
    return folder.path
  end

  it(
    "neither deploys editors' copies, nor serves those that it has already deployed",
    function()
      local files = { ["fsm.lua"] = FSM }
      for _, names in ipairs { COPIES, ORIGINALS } do
        for _, name in ipairs(names) do
          files["public/" .. name] = name
        end
      end
      local deployed = fsm.files(fsm.bundle(write(files)))
      assert.equal(
        #COPIES .. " files in public/: backups and editors' copies are not served",
        list_left_out(folder.path)
      )

      local cluster <close> = sim.cluster { app = folder.path, nodes = 1 }
      files["public/new.txt"] = "new"
      assert(cluster:deploy(files)) -- A table of files is not filtered.
      assert.equal("new", cluster:request { path = "/new.txt" }.body)
      for _, name in ipairs(COPIES) do
        assert.is_nil(deployed["public/" .. name], name)
        assert.equal(404, cluster:request { path = url_of(name) }.status, name)
      end
      for _, name in ipairs(ORIGINALS) do
        assert.equal(name, deployed["public/" .. name])
        assert.equal(name, cluster:request { path = url_of(name) }.body)
      end
    end
  )

  it("serves a file with its media type, whatever the letter case of its name", function()
    local app = write { ["fsm.lua"] = FSM, ["public/LOGO.SVG"] = "<svg/>" }
    local cluster <close> = sim.cluster { app = app, nodes = 1 }
    assert.equal(
      "image/svg+xml",
      cluster:request { path = "/LOGO.SVG" }.headers["content-type"]
    )
  end)

  it(
    "loads scripts that have a byte order mark or a shebang, with their line numbers",
    function()
      for _, head in ipairs { "\u{FEFF}", "#!/usr/bin/env lua", "\u{FEFF}#!/usr/bin/env lua\r" } do
        local app = write {
          ["fsm.lua"] = head
            .. '\nreturn { commands = {}, queries = { fail = require "fail" } }',
          ["fail.lua"] = head .. '\nreturn function() error "here" end',
          ["api.lua"] = head .. "\nreturn { routes = {} }",
          ["policy.lua"] = head .. "\nreturn {}",
          ["sim.lua"] = head .. "\nreturn {}",
          ["public/script.lua"] = head,
        }
        local cluster <close> = sim.cluster { app = app, nodes = 1 }
        assert.matches("fail.lua:2: here", select(2, cluster:query "fail").message)
        assert.equal(head, cluster:request { path = "/script.lua" }.body)
      end
    end
  )

  it("is told to save a script in UTF-16 as UTF-8", function()
    local files = { ["fsm.lua"] = "\255\254" .. FSM:gsub(".", "%0\0") }
    assert.error_matches(function() sim.cluster { app = write(files) } end, "as UTF%-8")
    local findings = require "moonclave.cli.check.analyser".apply({ files = files }, "syntax")
    assert.matches("as UTF%-8", findings[1].text)
  end)

  it("is told to rename its FSM.lua", function()
    local _, _, problem = fsm.bundle(write { ["FSM.lua"] = FSM })
    assert.matches("has no fsm.lua: letter case counts, so rename FSM.lua", problem, 1, true)
  end)
end)
