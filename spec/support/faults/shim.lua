-- Injects full or stalled disks and clock jumps into the nodes of support.cluster. A small library
-- (shim.c, compiled once) is preloaded into each node, and reads its instructions from a file.
--
--   local c <close> = cluster.new { wrap = shim.wrap }
--   shim.set(c, "n1", { full = true })          -- writes to its database fail with ENOSPC
--   shim.set(c, "n1", { over_quota = true })    -- they fail with EDQUOT
--   shim.set(c, "n1", { sync_ms = 60000 })      -- a sync takes this long, or until the next `set`
--   shim.set(c, "n1", { clock_ms = -3600000 })  -- its wall clock is an hour behind
--   shim.set(c, "n1", { slept_ms = 3600000 })   -- its machine has slept for an hour in all
--   shim.set(c, "n1", { no_direct = true })     -- its file system rejects O_DIRECT
--   shim.set(c, "n1", { free_mib = 40 })        -- its file system reports this much free space
--   shim.set(c, "n1", { batches = "io_error" }) -- writes to its journal fail (see BATCH_FAULTS)
--   shim.set(c, "n1", { sql_read_ms = 30 })     -- a read from tables.db takes this long
--   shim.set(c, "n1", { sql_write_ms = 30 })    -- a write to it does
--   shim.set(c, "n1", { sql_close_ms = 30 })    -- closing it does
--   shim.set(c, "n1", { sql_cached = true })    -- non-blocking reads succeed despite sql_read_ms
--   shim.set(c, "n1", {})                       -- no faults
--
-- With the option `hosts = "name=address,address"`, that name resolves to these addresses for the
-- nodes and for shim.execute. With `hosts = "/folder"`, each name is a file in that folder, which
-- holds its current address.
local cluster = require "support.cluster"

local M = {}
local library

local BATCH_FAULTS = { no_space = 1, short_write = 2, io_error = 3, sync_without_space = 4 }

-- Returns the path of the library, or nil and the compiler's output if it cannot be built.
function M.library()
  if library then return library end
  local path = cluster.folder() .. "/shim.so"
  local command = ("cc -shared -fPIC -O1 -o '%s' spec/support/faults/shim.c -ldl 2>&1"):format(
    path
  )
  local pipe = assert(io.popen(command))
  local output = pipe:read "a"
  if not pipe:close() then return nil, output end
  library = path
  return path
end

-- Pass this function as the option `wrap` of cluster.new.
function M.wrap(c, name, program, arguments)
  local orders = c.folder .. "/" .. name .. ".shim"
  if cluster.read_file(orders) == "" then cluster.write_file(orders, "0 0 0\n") end
  local wrapped = {
    "LD_PRELOAD=" .. assert(M.library()),
    "MOONCLAVE_SHIM=" .. orders,
    "MOONCLAVE_SHIM_HOSTS=" .. (c.options.hosts or ""),
    "ASAN_OPTIONS=verify_asan_link_order=0:" .. (os.getenv "ASAN_OPTIONS" or ""),
    program,
  }
  for _, argument in ipairs(arguments) do
    wrapped[#wrapped + 1] = argument
  end
  return "/usr/bin/env", wrapped
end

-- Runs `moonclave` with the cluster's host names. Returns its exit code and its output.
function M.execute(c, arguments)
  local program, wrapped = M.wrap(c, "command", cluster.program, arguments)
  return cluster.execute(program, wrapped)
end

local function preload(path, source)
  local command = "env -u LD_PRELOAD cc -D_GNU_SOURCE -shared -fPIC -o '%s.so' '%s.c' -ldl"
  cluster.write_file(path .. ".c", source)
  assert(os.execute(command:format(path, path)))
  return { "ASAN_OPTIONS=verify_asan_link_order=0", "LD_PRELOAD=" .. path .. ".so" }
end

-- Makes a process compute differently from others, which the sandbox lets no app do by itself.
-- Compiles `path`.so, a library that gives `tonumber(x .. ".00000")` the value of the C
-- `expression`, in which `calls` counts these conversions from 1. Returns the list of assignments
-- for `env` that load it. LD_PRELOAD allows no space in the path. (Replacing fmod would not work
-- everywhere: gcc 16 has inlined that function in Debian's Lua 5.4.9.)
function M.wrong_strtod(path, expression)
  return preload(
    path,
    ([[
    #include <dlfcn.h>
    #include <string.h>
    double strtod(const char *text, char **end)
    {
        static int calls;
        double value = ((__typeof__(strtod) *)dlsym(RTLD_NEXT, __func__))(text, end);
        if (strcmp(text + strspn(text, "0123456789"), ".00000") != 0) return value;
        calls++;
        return %s;
    }]]):format(expression)
  )
end

-- Like wrong_strtod, but replaces Moonclave's collation with one in which no two texts are equal.
function M.wrong_collation(path)
  return preload(
    path,
    [[
    #include <dlfcn.h>
    static int unequal(void *context, int m, const void *a, int n, const void *b) { return 1; }
    int sqlite3_create_collation(void *db, const char *name, int kind, void *context, void *given)
    {
        __typeof__(sqlite3_create_collation) *create = dlsym(RTLD_NEXT, __func__);
        return create(db, name, kind, context, (void *)unequal);
    }]]
  )
end

-- Like wrong_strtod, but a node never stores statistics of its tables.
function M.no_statistics(path)
  return preload(
    path,
    [[
    #include <dlfcn.h>
    #include <string.h>
    int sqlite3_exec(void *db, const char *sql, void *take, void *context, char **error)
    {
        __typeof__(sqlite3_exec) *execute = dlsym(RTLD_NEXT, __func__);
        return strncmp(sql, "ANALYZE", 7) == 0 ? 0 : execute(db, sql, take, context, error);
    }]]
  )
end

-- Like wrong_strtod, but no optimization of SQLite can be switched off.
function M.all_optimizations(path)
  return preload(path, "int sqlite3_test_control(int operation, ...) { return 0; }")
end

-- Like wrong_strtod, but comparing the string "wait for NAME" with `<` sleeps for as long as a file
-- exists whose path is the environment variable GATES followed by NAME.
function M.gated_strcoll(path)
  return preload(
    path,
    [[
    #include <stdio.h>
    #include <stdlib.h>
    #include <string.h>
    #include <unistd.h>
    int strcoll(const char *one, const char *other)
    {
        char gate[4096];
        if (strncmp(one, "wait for ", 9) == 0) {
            snprintf(gate, sizeof gate, "%s%s", getenv("GATES"), one + 9);
            while (access(gate, F_OK) == 0) usleep(5000);
        }
        return strcmp(one, other);
    }]]
  )
end

-- Like wrong_strtod, but puts the clocks of libcurl and libuv ahead by one second for each byte in
-- the file `path`. They do not go back while the file is rewritten.
function M.http_clock(path)
  return preload(
    path,
    ([[
    #include <dlfcn.h>
    #include <string.h>
    #include <sys/stat.h>
    #include <sys/syscall.h>
    #include <time.h>
    #include <unistd.h>
    int clock_gettime(clockid_t clock, struct timespec *now)
    {
        static _Atomic off_t ahead_s;
        Dl_info caller;
        struct stat file;
        int result = syscall(SYS_clock_gettime, clock, now);
        if (syscall(SYS_newfstatat, 0, "%s", &file, 0) == 0 && file.st_size > ahead_s)
            ahead_s = file.st_size;
        if (ahead_s > 0 && dladdr(__builtin_return_address(0), &caller) &&
            (strstr(caller.dli_fname, "libcurl") || strstr(caller.dli_fname, "libuv")))
            now->tv_sec += ahead_s;
        return result;
    }]]):format(path)
  )
end

-- Like wrong_strtod, but a process can start only as many threads as the environment variable
-- THREADS_MAX says. (The kernel's limit counts all processes of a user, and exempts root.)
function M.few_threads(path)
  return preload(
    path,
    [[
    #include <dlfcn.h>
    #include <errno.h>
    #include <stdlib.h>
    int pthread_create(void *thread, void *attributes, void *run, void *context)
    {
        static _Atomic int started;
        __typeof__(pthread_create) *create = dlsym(RTLD_NEXT, __func__);
        if (started++ >= atoi(getenv("THREADS_MAX"))) return EAGAIN;
        return create(thread, attributes, run, context);
    }]]
  )
end

-- Like wrong_strtod, but the kernel seems to have no IPv6, as with ipv6.disable=1.
function M.no_ipv6(path)
  return preload(
    path,
    [[
    #include <errno.h>
    #include <sys/socket.h>
    #include <sys/syscall.h>
    #include <unistd.h>
    int socket(int family, int type, int protocol)
    {
        if (family != AF_INET6) return syscall(SYS_socket, family, type, protocol);
        errno = EAFNOSUPPORT;
        return -1;
    }]]
  )
end

-- Like wrong_strtod, but shared mappings of named files fail, as on FUSE with direct_io.
function M.no_shared_mmap(path)
  return preload(
    path,
    [[
    #include <dlfcn.h>
    #include <errno.h>
    #include <sys/mman.h>
    #include <sys/stat.h>
    void *mmap(void *at, size_t size, int access, int flags, int file, off_t offset)
    {
        __typeof__(mmap) *map = dlsym(RTLD_NEXT, __func__);
        struct stat info;
        if (!(flags & MAP_SHARED) || fstat(file, &info) != 0 || info.st_nlink == 0)
            return map(at, size, access, flags, file, offset);
        errno = ENODEV;
        return MAP_FAILED;
    }
    __typeof__(mmap) mmap64 __attribute__((alias("mmap")));]]
  )
end

-- Takes effect at the node's next call. The file is replaced atomically, so that a node never reads
-- half of it.
function M.set(c, name, orders)
  local path = c.folder .. "/" .. name .. ".shim"
  cluster.write_file(
    path .. ".new",
    ("%d %d %d %d %d %d %d %d %d %d %d\n"):format(
      orders.over_quota and 2 or orders.full and 1 or 0,
      orders.sync_ms or 0,
      orders.clock_ms or 0,
      orders.no_direct and 1 or 0,
      orders.free_mib or 0,
      BATCH_FAULTS[orders.batches] or 0,
      orders.sql_read_ms or 0,
      orders.sql_write_ms or 0,
      orders.sql_close_ms or 0,
      orders.sql_cached and 1 or 0,
      orders.slept_ms or 0
    )
  )
  assert(os.rename(path .. ".new", path))
end

return M
