-- The errors with which the cluster temporarily rejects a request. After a timeout, the request
-- may have been applied, so it must not be repeated.
return {
  disk_full = true,
  not_leader = true,
  overloaded = true,
  shutting_down = true,
  state_full = true,
  unavailable = true,
}
