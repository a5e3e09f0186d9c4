-- The limits that fsm.lua and api.lua share. The first four are this app's, and the rest Consul's.
return {
  key_length = 2048,
  session_locks = 1000, -- One command must be able to release them all.
  leader_timeout_ms = 5000, -- Locks rely on this time: see README.md before you raise it.
  request_bytes = 15 * 1024 * 1024, -- read or deleted; must be below the setting value_bytes_max
  value_bytes = 512 * 1024,
  operations = 64,
  ttl_ms_min = 10 * 1000,
  ttl_ms_max = 24 * 3600 * 1000,
  lock_delay_ms = 60 * 1000,
  wait_ms = 10 * 60 * 1000,
}
