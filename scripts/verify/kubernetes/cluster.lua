-- The manifest in one namespace. Every change is made with kubectl. Frequent looks at the pods go
-- through `kubectl proxy`, because starting kubectl takes much processor time. Pods are named by
-- their ordinals.
local json = require "moonclave_client.json"
local tasks = require "tasks"

local M =
  { PROXY_PORT = 8001, HTTP_PORT = 9091, SECRET = "/tmp/cluster.secret", APP = "/tmp/shop" }
M.__index = M

local function name(ordinal) return "moonclave-" .. ordinal end

local function get(request)
  local status, body = tasks.http(request)
  return status == 200 and json.decode(body), body
end

-- ---- looking ----

-- Returns an object or a list of the core API, such as "pods", or false.
function M:object(path)
  return get {
    ip = "127.0.0.1",
    port = M.PROXY_PORT,
    path = "/api/v1/namespaces/" .. self.namespace .. "/" .. path,
  }
end

-- Returns { uid, ip, revision, restarts, running, ready, terminating }, or nil if the pod does not
-- exist.
function M:pod(ordinal)
  local pod = self:object("pods/" .. name(ordinal))
  if not pod then return nil end
  local container = (pod.status.containerStatuses or {})[1] or { state = {}, restartCount = 0 }
  return {
    uid = pod.metadata.uid,
    ip = pod.status.podIP,
    revision = pod.metadata.labels["controller-revision-hash"],
    restarts = container.restartCount,
    running = container.state.running ~= nil,
    ready = container.ready,
    terminating = pod.metadata.deletionTimestamp ~= nil,
  }
end

-- Returns the JSON that a pod answers to a GET, or a false value and the reason.
function M:ask(ordinal, path)
  local pod = self:pod(ordinal)
  if not (pod and pod.ip) then return nil, name(ordinal) .. " has no address" end
  return get { ip = pod.ip, port = M.HTTP_PORT, path = path, token = self.token }
end

-- Returns the members that a pod knows, by ordinal, or nil and the reason.
function M:members(ordinal)
  local list, why = self:ask(ordinal, "/v1/members")
  if not list then return nil, why end
  local members = {}
  for _, member in ipairs(list) do
    members[tonumber(member.id:match "%d+$")] = member
  end
  return members, why
end

function M:leader()
  return tasks.await("there is a leader", function()
    for ordinal, member in pairs(self:members(0) or {}) do
      if member.state == "leader" then return ordinal end
    end
  end)
end

-- Waits until exactly `count` pods exist and are ready, and each knows exactly these as the
-- members, all as voters.
function M:await_voters(count)
  tasks.await(count .. " pods are ready voters", function()
    if self:pod(count) then return false, name(count) .. " still exists" end
    for ordinal = 0, count - 1 do
      local pod = self:pod(ordinal)
      if not (pod and pod.ready) or pod.terminating then
        return false, name(ordinal) .. " is not ready"
      end
      local members, text = self:members(ordinal)
      if not members or #members ~= count - 1 then return false, text end
      for other = 0, count - 1 do
        if not members[other] or members[other].role ~= "voter" then return false, text end
      end
    end
    return true
  end)
end

-- Waits until three pods have formed a cluster that has no app.
function M:await_waiting()
  for ordinal = 0, 2 do
    tasks.await(name(ordinal) .. " waits for an app", function()
      local status, text = self:ask(ordinal, "/v1/status")
      return status and status.app.waiting, text
    end)
  end
end

-- Waits until another pod than `old` has that ordinal.
function M:await_successor(ordinal, old)
  tasks.await(
    name(ordinal) .. " is replaced",
    function() return (self:pod(ordinal) or old).uid ~= old.uid end
  )
end

-- ---- changing ----

-- Returns whether kubectl succeeded, and what it printed.
function M:try(format, ...)
  return tasks.shell(("kubectl -n %s " .. format):format(self.namespace, ...))
end

-- Returns what kubectl printed. Raises if it fails.
function M:kubectl(format, ...)
  local fine, text = self:try(format, ...)
  if not fine then error(("kubectl " .. format .. ": "):format(...) .. text, 0) end
  return text
end

-- Deletes a pod, and waits until the StatefulSet has made the next one.
function M:replace(ordinal)
  local old = self:pod(ordinal)
  self:kubectl("delete pod %s --wait=false", name(ordinal))
  self:await_successor(ordinal, old)
end

function M:lose_volume(ordinal)
  self:kubectl("delete pvc data-%s --wait=false", name(ordinal))
  self:replace(ordinal)
end

-- Keeps the next pod with this ordinal Pending, as if its machine were down. Returns a function
-- that ends this.
function M:take_machine(ordinal)
  local volume = self:object("persistentvolumeclaims/data-" .. name(ordinal)).spec.volumeName
  self:kubectl("label node node %s-", volume)
  return function() self:kubectl("label node node %s=up", volume) end
end

-- Drains the machine of one pod: asks for its eviction until the disruption budget allows that.
-- There is only one node, which `kubectl drain` would close to all pods. Returns the number of
-- rejections.
function M:evict(ordinal)
  local rejections = 0
  local eviction = json.encode(
    { apiVersion = "policy/v1", kind = "Eviction", metadata = { name = name(ordinal) } },
    "eviction"
  )
  tasks.await("the budget allows an eviction", function()
    local fine, text = self:try(
      "create --raw /api/v1/namespaces/%s/pods/%s/eviction -f - <<END\n%s\nEND",
      self.namespace,
      name(ordinal),
      eviction
    )
    if not fine then rejections = rejections + 1 end
    return fine, text
  end)
  return rejections
end

-- ---- beginning and end ----

-- Follows containers.md, in a new namespace that enforces the strictest security level for pods.
function M.install(namespace)
  local self = setmetatable({ namespace = namespace }, M)
  self:kubectl("create namespace %s", namespace)
  self:kubectl("label namespace %s pod-security.kubernetes.io/enforce=restricted", namespace)
  self:kubectl("create secret generic moonclave --from-file=%s", M.SECRET)
  self:kubectl "apply -f examples/deploy/kubernetes.yaml"
  self.ip = self:object "services/moonclave".spec.clusterIP
  self.token = select(
    2,
    assert(tasks.shell("moonclave token --name verify --role write --secret-file " .. M.SECRET))
  ):match "%S+"
  self:await_waiting()
  self:kubectl("cp %s moonclave-0:/data/shop", M.APP)
  self:kubectl "exec moonclave-0 -- moonclave deploy /data/shop --first --yes"
  self:await_voters(3)
  tasks.await(
    "the Service answers",
    function() return get { ip = self.ip, port = M.HTTP_PORT, path = "/readyz" } end
  )
  return self
end

-- Saves what Kubernetes knows of this namespace among the logs, and frees the node for another
-- cluster.
function M:abandon()
  self:try("get pods,pvc,events -o wide >/run/cache/logs/%s.log", self.namespace)
  self:try "delete statefulset moonclave --wait=false"
  self:try "delete pods --all --now"
end

return M
