/*
 * A library that support/faults/shim.lua preloads into a node to inject faults: a full disk, a
 * stalled disk, and jumps of the wall clock.
 *
 * MOONCLAVE_SHIM names a file that is read before each affected call, so the faults can change
 * while the node runs. The file has up to eleven numbers:
 *
 *   1. 1 if writes to the node's database fail with ENOSPC, and 2 if they fail with EDQUOT
 *   2. the duration of a sync of the database, in milliseconds
 *   3. the offset of the wall clock in milliseconds, negative if it is behind
 *   4. 1 if writes with O_DIRECT fail with EINVAL
 *   5. the free space to report in MiB, or 0 for the real figure
 *   6. how writes of batches to the journal fail (enum batch_fault)
 *   7. the duration of a read from tables.db or its WAL, in milliseconds
 *   8. the duration of a write to those files
 *   9. the duration of closing one of them
 *  10. 1 if reads of them with RWF_NOWAIT succeed. Otherwise those fail while reads are slow.
 *  11. how long the machine has slept in milliseconds, which advances CLOCK_BOOTTIME and the wall
 * clock
 *
 * MOONCLAVE_SHIM_HOSTS overrides name resolution. It is either "name=address,address", with any
 * number of addresses, or the path of a folder with one file per name that holds its address.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum batch_fault { NO_FAULT, NO_SPACE, SHORT_WRITE, IO_ERROR, SYNC_WITHOUT_SPACE };
enum tables_call { READ, WRITE, CLOSE };

struct orders {
    int full, no_direct, batch_fault, cached;
    long sync_ms, clock_ms, slept_ms, free_mib, tables_ms[3];
};

static struct orders read_orders(void)
{
    struct orders orders = {0};
    char text[128];
    const char *path = getenv("MOONCLAVE_SHIM");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return orders;
    ssize_t size = read(file, text, sizeof text - 1);
    syscall(SYS_close, file);
    text[size > 0 ? size : 0] = 0;
    sscanf(text, "%d %ld %ld %d %ld %d %ld %ld %ld %d %ld", &orders.full, &orders.sync_ms,
           &orders.clock_ms, &orders.no_direct, &orders.free_mib, &orders.batch_fault,
           &orders.tables_ms[READ], &orders.tables_ms[WRITE], &orders.tables_ms[CLOSE],
           &orders.cached, &orders.slept_ms);
    return orders;
}

static int path_has(int file, const char *part)
{
    char link[64], path[512];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t size = readlink(link, path, sizeof path - 1);
    if (size <= 0) return 0;
    path[size] = 0;
    return strstr(path, part) != NULL;
}

/* Returns true for the log's database and its WAL, the journal, snapshots and the saved flags.
 * Sockets and the node's text log are not affected by faults. */
static int is_database(int file)
{
    return path_has(file, "/moonclave.db") || path_has(file, "/journal-") ||
           path_has(file, "/snapshot-") || path_has(file, "/flags");
}

static int write_fails(int file)
{
    int kept = errno;
    int full = is_database(file) ? read_orders().full : 0;
    int invalid = fcntl(file, F_GETFL) & O_DIRECT && read_orders().no_direct;
    errno = full == 2 ? EDQUOT : full ? ENOSPC : invalid ? EINVAL : kept;
    return full || invalid;
}

/* Sleeps in short steps, so that a stall ends soon after the file is changed. */
static void stall(int file)
{
    long slept_ms = 0;
    int kept = errno;
    while (is_database(file) && slept_ms < read_orders().sync_ms) {
        nanosleep(&(struct timespec){.tv_nsec = 10000000}, NULL);
        slept_ms += 10;
    }
    errno = kept;
}

static void stall_tables(int file, enum tables_call call)
{
    int kept = errno;
    for (long ms = 0; path_has(file, "/tables.db"); ms += 10) {
        long left_ms = read_orders().tables_ms[call] - ms;
        if (left_ms <= 0) break;
        nanosleep(&(struct timespec){.tv_nsec = (left_ms < 10 ? left_ms : 10) * 1000000}, NULL);
    }
    errno = kept;
}

ssize_t pread64(int file, void *data, size_t size, off64_t offset)
{
    static ssize_t (*next)(int, void *, size_t, off64_t);
    if (!next) next = (ssize_t(*)(int, void *, size_t, off64_t))dlsym(RTLD_NEXT, "pread64");
    stall_tables(file, READ);
    return next(file, data, size, offset);
}

ssize_t preadv2(int file, const struct iovec *parts, int count, off_t offset, int flags)
{
    static ssize_t (*next)(int, const struct iovec *, int, off_t, int);
    if (!next)
        next = (ssize_t(*)(int, const struct iovec *, int, off_t, int))dlsym(RTLD_NEXT, "preadv2");
    const struct orders orders = read_orders();
    if (!(flags & RWF_NOWAIT))
        stall_tables(file, READ);
    else if (!orders.cached && orders.tables_ms[READ] > 0)
        return errno = EAGAIN, -1;
    return next(file, parts, count, offset, orders.cached ? 0 : flags);
}

int close(int file)
{
    static int (*next)(int);
    if (!next) next = (int (*)(int))dlsym(RTLD_NEXT, "close");
    stall_tables(file, CLOSE);
    return next(file);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t offset)
{
    static ssize_t (*next)(int, const void *, size_t, off64_t);
    if (!next) next = (ssize_t(*)(int, const void *, size_t, off64_t))dlsym(RTLD_NEXT, "pwrite64");
    stall_tables(file, WRITE);
    if (fcntl(file, F_GETFL) & O_DSYNC) stall(file);
    return write_fails(file) ? -1 : next(file, data, size, offset);
}

ssize_t pwrite(int file, const void *data, size_t size, off_t offset)
{
    static ssize_t (*next)(int, const void *, size_t, off_t);
    if (!next) next = (ssize_t(*)(int, const void *, size_t, off_t))dlsym(RTLD_NEXT, "pwrite");
    if (fcntl(file, F_GETFL) & O_DSYNC) stall(file);
    int fault = size >= 4 && memcmp(data, "mcJ1", 4) == 0 ? read_orders().batch_fault : NO_FAULT;
    if (fault == SHORT_WRITE) return 0;
    if (fault == SYNC_WITHOUT_SPACE) next(file, data, size, offset);
    if (fault != NO_FAULT) return errno = fault == IO_ERROR ? EIO : ENOSPC, -1;
    return write_fails(file) ? -1 : next(file, data, size, offset);
}

ssize_t write(int file, const void *data, size_t size)
{
    static ssize_t (*next)(int, const void *, size_t);
    if (!next) next = (ssize_t(*)(int, const void *, size_t))dlsym(RTLD_NEXT, "write");
    return write_fails(file) ? -1 : next(file, data, size);
}

int fdatasync(int file)
{
    static int (*next)(int);
    if (!next) next = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    stall(file);
    return next(file);
}

int fsync(int file)
{
    static int (*next)(int);
    if (!next) next = (int (*)(int))dlsym(RTLD_NEXT, "fsync");
    stall(file);
    return next(file);
}

int statvfs(const char *path, struct statvfs *found)
{
    int status =
        ((int (*)(const char *, struct statvfs *))dlsym(RTLD_NEXT, "statvfs"))(path, found);
    long free_mib = read_orders().free_mib;
    if (status == 0 && free_mib > 0)
        found->f_bavail = ((fsblkcnt_t)free_mib << 20) / found->f_frsize;
    return status;
}

/* Each address is resolved separately, and the results are chained into one list. That is safe
 * because glibc frees the elements one by one. */
int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **found)
{
    static int (*next)(const char *, const char *, const struct addrinfo *, struct addrinfo **);
    if (!next)
        next = (int (*)(const char *, const char *, const struct addrinfo *,
                        struct addrinfo **))dlsym(RTLD_NEXT, "getaddrinfo");
    const char *line = getenv("MOONCLAVE_SHIM_HOSTS");
    size_t size = name ? strlen(name) : 0;
    int numeric = hints && hints->ai_flags & AI_NUMERICHOST;
    if (!numeric && line && line[0] == '/' && size > 0 && name[0] >= 'a') {
        char path[4096], text[64];
        snprintf(path, sizeof path, "%s/%s", line, name);
        FILE *file = fopen(path, "re");
        int known = file && fgets(text, sizeof text, file);
        if (file) fclose(file);
        return known ? next(text, service, hints, found) : EAI_NONAME;
    }
    if (numeric || !line || size == 0 || strncmp(line, name, size) != 0 || line[size] != '=')
        return next(name, service, hints, found);
    char addresses[256], *rest = addresses, *address;
    snprintf(addresses, sizeof addresses, "%s", line + size + 1);
    *found = NULL;
    while ((address = strsep(&rest, ",")) != NULL) {
        int status = next(address, service, hints, found);
        if (status != 0) return status;
        while (*found)
            found = &(*found)->ai_next;
    }
    return 0;
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    static int (*next)(clockid_t, struct timespec *);
    if (!next) next = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int status = next(clock, now);
    if (status != 0 || (clock != CLOCK_REALTIME && clock != CLOCK_BOOTTIME)) return status;
    const struct orders orders = read_orders();
    const long long ahead_ms = orders.slept_ms + (clock == CLOCK_REALTIME ? orders.clock_ms : 0);
    long long ns = (long long)now->tv_nsec + ahead_ms * 1000000;
    now->tv_sec += ns / 1000000000;
    ns %= 1000000000;
    if (ns < 0) now->tv_sec--;
    now->tv_nsec = (long)(ns < 0 ? ns + 1000000000 : ns);
    return status;
}
