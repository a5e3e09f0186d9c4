/*
 * Encodes, decodes and hashes log entries. entry.h describes the layout and what each hash covers.
 * Decoding does not copy the payload, so a caller that keeps the entry must keep the payload's blob
 * alive.
 */
#include "raft/types/entry.h"

#include "base/hash.h"

#include <assert.h>

#define PREFIX_FLAGS (RAFT_ENTRY_PROVENANCE | RAFT_ENTRY_EPOCH)

enum {
    AT_FORMAT = 0,
    AT_TYPE = 1,
    AT_FLAGS = 2,
    AT_PAYLOAD_SIZE = 4,
    AT_TERM = 8,
    AT_INDEX = 16,
    AT_TIME_MS = 24,
    AT_SEED = 32,
    AT_SESSION = 40,
    AT_SEQUENCE = 48,
    AT_CHAIN = 56,
    AT_CHECKSUM = 64,
};

static void put_prefix(const struct raft_entry *entry, uint8_t *out)
{
    if (entry->flags & RAFT_ENTRY_PROVENANCE) {
        put_u64(out, entry->provenance.owner);
        put_u64(out + 8, entry->provenance.request_hash);
        put_u64(out + 16, entry->provenance.call_hash);
        out += RAFT_ENTRY_PROVENANCE_SIZE;
    }
    if (entry->flags & RAFT_ENTRY_EPOCH) put_u64(out, entry->epoch_index);
}

/* Moves the prefix from the start of the payload into its fields. */
static void take_prefix(struct raft_entry *entry)
{
    const uint8_t *at = entry->payload.bytes.data;
    if (entry->flags & RAFT_ENTRY_PROVENANCE) {
        entry->provenance = (struct provenance){get_u64(at), get_u64(at + 8), get_u64(at + 16)};
        at += RAFT_ENTRY_PROVENANCE_SIZE;
    }
    if (entry->flags & RAFT_ENTRY_EPOCH) entry->epoch_index = get_u64(at);
    entry->payload.bytes = slice_from(entry->payload.bytes, raft_entry_prefix_size(entry));
}

static uint64_t digest_of(const struct raft_entry *entry)
{
    uint64_t digest = hash_bytes(entry->payload.bytes.data, entry->payload.bytes.size);
    if (!(entry->flags & PREFIX_FLAGS)) return digest;
    uint8_t prefix[RAFT_ENTRY_PROVENANCE_SIZE + RAFT_ENTRY_EPOCH_SIZE];
    put_prefix(entry, prefix);
    return hash_header(prefix, raft_entry_prefix_size(entry), digest);
}

static uint64_t known_digest(const struct raft_entry *entry)
{
    return entry->digest != 0 ? entry->digest : digest_of(entry);
}

/* Writes bytes 0 to 55 of the header, which are the fields that the chain covers. */
static void put_fields(const struct raft_entry *entry, uint8_t *out)
{
    size_t payload_size = raft_entry_size(entry) - RAFT_ENTRY_HEADER_SIZE;
    assert(payload_size <= UINT32_MAX);
    out[AT_FORMAT] = FORMAT_VERSION;
    out[AT_TYPE] = entry->type;
    put_u16(out + AT_FLAGS, entry->flags);
    put_u32(out + AT_PAYLOAD_SIZE, (uint32_t)payload_size);
    put_u64(out + AT_TERM, entry->term);
    put_u64(out + AT_INDEX, entry->index);
    put_u64(out + AT_TIME_MS, entry->time_ms);
    put_u64(out + AT_SEED, entry->seed);
    put_u64(out + AT_SESSION, entry->session);
    put_u64(out + AT_SEQUENCE, entry->sequence);
}

static uint64_t chain_of(const struct raft_entry *entry, uint64_t previous, uint64_t digest)
{
    uint8_t bytes[8 + AT_CHAIN + 8];
    put_u64(bytes, previous);
    put_fields(entry, bytes + 8);
    put_u64(bytes + 8 + AT_CHAIN, digest);
    return hash_bytes(bytes, sizeof bytes);
}

uint64_t raft_entry_chain(const struct raft_entry *entry, uint64_t previous)
{
    return chain_of(entry, previous, digest_of(entry));
}

void raft_entry_link(struct raft_entry *entry, uint64_t previous)
{
    entry->digest = digest_of(entry);
    entry->chain = chain_of(entry, previous, entry->digest);
}

bool raft_entry_follows(const struct raft_entry *entry, uint64_t previous)
{
    return entry->chain == chain_of(entry, previous, known_digest(entry));
}

void raft_entry_encode(const struct raft_entry *entry, struct buffer *out)
{
    buffer_reserve(out, raft_entry_size(entry));
    uint8_t *header = out->data + out->size;
    put_fields(entry, header);
    put_u64(header + AT_CHAIN, entry->chain);
    put_u64(header + AT_CHECKSUM, hash_header(header, AT_CHECKSUM, known_digest(entry)));
    out->size += RAFT_ENTRY_HEADER_SIZE;
    if (entry->flags & PREFIX_FLAGS) {
        put_prefix(entry, out->data + out->size);
        out->size += raft_entry_prefix_size(entry);
    }
    buffer_append_slice(out, entry->payload.bytes);
}

/* The format version is checked first: in another version the fields after it may be elsewhere. The
 * type is checked after the checksum: an intact but unknown type was written by a newer program,
 * and is not damage. */
enum error_code raft_entry_decode(struct slice bytes, struct raft_entry *entry, size_t *size,
                                  struct error *error)
{
    if (bytes.size == 0) return error_set(error, ERROR_CORRUPT, "entry: no bytes");
    const uint8_t *at = bytes.data;
    if (at[AT_FORMAT] != FORMAT_VERSION) return format_check(at[AT_FORMAT], "entry", error);

    if (bytes.size < RAFT_ENTRY_HEADER_SIZE) {
        return error_set(error, ERROR_CORRUPT, "entry: cut short: %zu bytes of a header of %d",
                         bytes.size, RAFT_ENTRY_HEADER_SIZE);
    }
    uint32_t payload_size = get_u32(at + AT_PAYLOAD_SIZE);
    if (payload_size > bytes.size - RAFT_ENTRY_HEADER_SIZE) {
        return error_set(error, ERROR_CORRUPT,
                         "entry %llu: cut short: %zu bytes of a payload of %u",
                         (unsigned long long)get_u64(at + AT_INDEX),
                         bytes.size - RAFT_ENTRY_HEADER_SIZE, payload_size);
    }

    struct raft_entry read = {
        .type = at[AT_TYPE],
        .flags = get_u16(at + AT_FLAGS),
        .term = get_u64(at + AT_TERM),
        .index = get_u64(at + AT_INDEX),
        .time_ms = get_u64(at + AT_TIME_MS),
        .seed = get_u64(at + AT_SEED),
        .session = get_u64(at + AT_SESSION),
        .sequence = get_u64(at + AT_SEQUENCE),
        .chain = get_u64(at + AT_CHAIN),
        .payload.bytes = slice_of(at + RAFT_ENTRY_HEADER_SIZE, payload_size),
    };
    if (read.flags & PREFIX_FLAGS) {
        if (payload_size < raft_entry_prefix_size(&read))
            return error_set(error, ERROR_CORRUPT, "entry %llu: it is too short for its flags",
                             (unsigned long long)read.index);
        take_prefix(&read);
    }

    read.digest = digest_of(&read);
    if (get_u64(at + AT_CHECKSUM) != hash_header(at, AT_CHECKSUM, read.digest)) {
        return error_set(error, ERROR_CORRUPT, "entry %llu: its checksum does not match",
                         (unsigned long long)get_u64(at + AT_INDEX));
    }
    if (at[AT_TYPE] >= RAFT_ENTRY_TYPES) {
        return error_set(error, ERROR_VERSION,
                         "entry %llu: type %u is not known to this program (moonclave, format "
                         "version %d): a newer one wrote it",
                         (unsigned long long)get_u64(at + AT_INDEX), at[AT_TYPE], FORMAT_VERSION);
    }

    *entry = read;
    *size = RAFT_ENTRY_HEADER_SIZE + payload_size;
    return ERROR_OK;
}

const char *raft_entry_type_name(unsigned type)
{
    static const char *const names[RAFT_ENTRY_TYPES] = {
        [RAFT_NOOP] = "noop",         [RAFT_CONFIGURATION] = "configuration",
        [RAFT_INIT] = "init",         [RAFT_DEPLOY] = "deploy",
        [RAFT_COMMAND] = "command",   [RAFT_SESSION] = "session",
        [RAFT_SETTINGS] = "settings", [RAFT_SKIP] = "skip",
        [RAFT_RESTORE] = "restore",   [RAFT_REWIND] = "rewind",
        [RAFT_PURGE] = "purge",       [RAFT_LEVEL] = "level",
    };
    return type < RAFT_ENTRY_TYPES ? names[type] : "?";
}
