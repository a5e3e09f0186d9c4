-- Headless Chromium, driven over the pipes of its DevTools protocol. For use within cluster.run.
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

local M = {}
M.__index = M

local LIMIT_MS = 120000
local STARTS_MAX = 3
local KEYS = { Tab = { 9, "" }, Enter = { 13, "\r" }, Escape = { 27, "" }, [" "] = { 32, " " } }

local function quoted(text)
  return '"'
    .. text:gsub('[%c"\\]', function(byte) return ("\\u%04x"):format(byte:byte()) end)
    .. '"'
end

function M.exists()
  local code, path = shell.run "command -v chromium"
  return code == 0 and not path:find "/snap/"
end

local function hear(self, message)
  local id, method = message:match '^{"id":(%d+)', message:match '^{"method":"(.-)"'
  if tonumber(id) == self.id then
    self.timer:start(0, 0, function() self.resume(message) end)
  end
  if method == "Page.javascriptDialogOpening" and self.dialogs then
    table.insert(self.dialogs, message:match '"message":"(.-)"')
    local answer = '{"id":0,%s"method":"Page.handleJavaScriptDialog","params":{"accept":%s}}\0'
    self.input:write(answer:format(self.session, self.accepts))
  end
  if method == "Network.requestWillBeSent" then
    table.insert(self.requests, message:match '"request":{"url":"(.-)"')
  end
  if
    method == "Runtime.exceptionThrown"
    or method == "Log.entryAdded" and message:find '"source":"security"'
  then
    table.insert(self.errors, message)
  end
end

-- Starts the process, without a page.
local function launch(folder, detours)
  local rules =
    "MAP *.test 127.0.0.1, MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
  for port, other in pairs(detours or {}) do
    rules = ("MAP *.test:%d 127.0.0.1:%d, %s"):format(port, other, rules)
  end
  local arguments = {
    "-u",
    "LD_PRELOAD",
    "HOME=" .. folder,
    "XDG_CONFIG_HOME=" .. folder,
    "XDG_CACHE_HOME=" .. folder,
    "TMPDIR=.", -- it makes a socket there, whose path must be short
    "chromium",
    "--headless",
    "--disable-gpu",
    "--no-first-run",
    "--no-proxy-server",
    "--password-store=basic",
    "--disable-background-networking",
    "--disable-component-update",
    "--user-data-dir=" .. folder .. "/profile",
    "--host-resolver-rules=" .. rules,
    "--remote-debugging-pipe",
    "--no-startup-window",
  }
  -- Chromium does not start as root without this flag.
  if uv.getuid() == 0 then arguments[#arguments + 1] = "--no-sandbox" end
  local self = setmetatable({
    log = folder .. "/chromium.log",
    input = uv.new_pipe(),
    output = uv.new_pipe(),
    id = 0,
    session = "",
    timer = uv.new_timer(),
    requests = {},
    errors = {},
  }, M)
  local log, rest = assert(uv.fs_open(self.log, "a", 420)), ""
  self.handle, self.pid = assert(uv.spawn("env", {
    args = arguments,
    cwd = folder,
    detached = true,
    stdio = { log, log, log, self.input, self.output },
  }, function()
    self.exited = true
    if self.timer:is_active() then self.timer:start(0, 0, self.resume) end -- A call is waiting.
  end))
  uv.fs_close(log)
  self.output:read_start(function(_, bytes)
    rest = rest .. (bytes or "")
    for message in (rest:match "^.*\0" or ""):gmatch "(.-)\0" do
      hear(self, message)
    end
    rest = rest:gsub("^.*\0", "")
  end)
  return self
end

local function attach(self, target)
  self.session = "" -- These calls go to the browser, and not to a tab.
  self.session = self
    :call("Target.attachToTarget", target .. ',"flatten":true')
    :match '"sessionId":".-"' .. ","
  for _, domain in ipairs { "Network", "Runtime", "Log" } do
    self:call(domain .. ".enable", "")
  end
  self:call("Emulation.setFocusEmulationEnabled", '"enabled":true')
end

-- Opens a blank tab with a history and a storage of its own. Further calls go to that tab.
function M:new_tab()
  self.session = ""
  attach(self, self:call("Target.createTarget", '"url":"about:blank"'):match '"targetId":".-"')
end

-- Starts Chromium and opens `url`. Use the result as a `<close>` variable. Chromium writes only to
-- `folder`, and resolves only *.test and localhost. The field `requests` lists the URLs that the
-- page has requested, and `errors` lists its exceptions and security policy violations. `detours`
-- maps ports of *.test to the ports that Chromium connects to instead.
function M.open(folder, url, detours)
  -- Chromium 156 has been seen to crash while it started on a busy machine.
  for attempt = 1, STARTS_MAX do
    local self = launch(folder, detours)
    local is_open, problem = pcall(self.new_tab, self)
    local is_loaded = false
    if is_open then
      is_loaded, problem = pcall(self.go, self, url)
    end
    if is_loaded then return self end
    -- If only the URL does not load, the server may be at fault.
    local has_crashed = self.exited or not is_open
    self:__close()
    if not has_crashed or attempt == STARTS_MAX then error(problem, 0) end
    shell.must("rm -rf '%s/profile'", folder)
  end
end

function M:__close()
  uv.kill(-self.pid, "sigkill") -- with its other processes, which would go on writing to the folder
  cluster.eventually("Chromium ends", function() return self.exited end)
  for _, handle in ipairs { self.handle, self.timer, self.input, self.output } do
    handle:close()
  end
end

-- Calls a DevTools method. `parameters` is the inside of a JSON object. Returns the JSON of the
-- response.
function M:call(method, parameters)
  self.id = self.id + 1
  self.input:write(
    ('{"id":%d,%s"method":"%s","params":{%s}}\0'):format(
      self.id,
      self.session,
      method,
      parameters
    )
  )
  return cluster.await(function(resume)
    self.resume = resume
    self.timer:start(self.exited and 0 or LIMIT_MS, 0, resume)
  end) or error(
    ("%s\nChromium does not answer %s"):format(cluster.read_file(self.log), method)
  )
end

function M:go(url) self:call("Page.navigate", '"url":' .. quoted(url)) end

-- Opens `url` in a new tab, which gets a copy of this tab's sessionStorage if it has the same
-- origin. Further calls go to the new tab, until the field `session` is set back.
function M:open_tab(url)
  local before = self:call("Target.getTargets", "")
  local opens = quoted(("void window.open(%s)"):format(quoted(url)))
  self:call("Runtime.evaluate", '"userGesture":true,"expression":' .. opens)
  for target in self:call("Target.getTargets", ""):gmatch '("targetId":"%x+"),"type":"page"' do
    if not before:find(target) then return attach(self, target) end
  end
  error "Chromium has opened no tab"
end

-- Closes the current tab, and continues in the one whose `session` is given.
function M:close_tab(session)
  local target = self:call("Target.getTargetInfo", ""):match '"targetId":".-"'
  self.session = session
  self:call("Target.closeTarget", target)
  cluster.eventually(
    "the tab closes",
    function() return not self:call("Target.getTargets", ""):find(target) end
  )
end

-- From now on, accepts or cancels the dialogs of this tab. The field `dialogs` lists their texts.
function M:answer_dialogs(accepts)
  self.dialogs, self.accepts = {}, accepts
  self:call("Page.enable", "")
end

function M:resize(width, height)
  self:call(
    "Emulation.setDeviceMetricsOverride",
    ('"width":%d,"height":%d,"deviceScaleFactor":1,"mobile":false'):format(width, height)
  )
end

-- Saves the visible part of the page as a PNG file.
function M:screenshot(path)
  local encoded = self.log .. ".screenshot"
  cluster.write_file(encoded, self:call("Page.captureScreenshot", ""):match '"data":"(.-)"')
  shell.must("base64 -d '%s' >'%s'", encoded, path)
end

-- Returns the value of a JavaScript expression as text, or nil if it throws.
function M:eval(expression)
  local text = self
    :call(
      "Runtime.evaluate",
      '"expression":' .. quoted("encodeURIComponent(" .. expression .. ")")
    )
    :match '"result":{"type":"string","value":"(.-)"'
  return text
    and (text:gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end))
end

-- Waits until the visible text of the element matches the pattern. Each run of white space is one
-- space.
function M:sees(selector, pattern)
  cluster.eventually(("%s shows %s"):format(selector, pattern), function()
    local text = self:eval(
      ("(e => e.checkVisibility() ? e.innerText : '')(document.querySelector(%s))"):format(
        quoted(selector)
      )
    )
    return text and text:gsub("%s+", " "):find(pattern), self.errors[1] or text
  end, LIMIT_MS)
end

-- With `is_held`, the event is one that a key sends again because it is held down.
function M:press(key, is_held)
  local event = ('"key":"%s","windowsVirtualKeyCode":%d,"autoRepeat":%s,"type":'):format(
    key,
    KEYS[key][1],
    is_held == true
  )
  self:call("Input.dispatchKeyEvent", event .. '"keyDown","text":' .. quoted(KEYS[key][2]))
  self:call("Input.dispatchKeyEvent", event .. '"keyUp"')
end

-- Clicks an element with the mouse. `count` is 2 for the second click of a double click.
function M:click(selector, count)
  local center = [[(e => {
    e.scrollIntoView({ block: "center" });
    const { x, y, width, height } = e.getBoundingClientRect();
    return `"x":${x + width / 2},"y":${y + height / 2}`;
  })(document.querySelector(%s))]]
  local place = assert(self:eval(center:format(quoted(selector))), selector)
  local event = ('%s,"button":"left","clickCount":%d,"type":'):format(place, count or 1)
  self:call("Input.dispatchMouseEvent", event .. '"mousePressed"')
  self:call("Input.dispatchMouseEvent", event .. '"mouseReleased"')
end

function M:type(text) self:call("Input.insertText", '"text":' .. quoted(text)) end

-- Presses Tab until the focus is on the control whose label begins with `name`.
function M:reach(name)
  for _ = 1, 100 do
    local label =
      self:eval "(e => e.ariaLabel ?? (e.labels?.[0] ?? e).innerText)(document.activeElement)"
    if label:sub(1, #name) == name then return end
    self:press "Tab"
  end
  error("the keyboard does not reach " .. name, 2)
end

function M:choose(name)
  self:reach(name)
  self:press "Enter"
end

return M
