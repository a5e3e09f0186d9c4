-- The temporary errors after which the cluster has not executed a request. After a timeout, it
-- may have been applied, so it must not be repeated.
return {
  disk_full = true,
  not_leader = true,
  overloaded = true,
  shutting_down = true,
  state_full = true,
  unavailable = true,
}
