/* See document_cache.h. Each document is one block: its struct, its text and its value. */
#include "replicated/fsm/sql/document_cache.h"

#include "base/hash.h"
#include "base/memory.h"

#define SLOTS          2048
#define BYTES_MAX      memory_fraction(128, 4u << 20)
#define TEXT_BYTES_MIN 256
#define TEXT_SHARE     4 /* A text may have this part of BYTES_MAX. */

static size_t slot_of(struct slice text)
{
    return hash_bytes(text.data, text.size) % SLOTS;
}

static size_t size_of(const struct decoded_document *document)
{
    return sizeof *document + document->text.size + document->value.size;
}

static void evict(struct document_cache *cache, size_t slot)
{
    if (cache->slots[slot] == NULL) return;
    cache->bytes -= size_of(cache->slots[slot]);
    memory_free(cache->slots[slot]);
    cache->slots[slot] = NULL;
}

void document_cache_deinit(struct document_cache *cache)
{
    for (size_t slot = 0; cache->bytes > 0; slot++)
        evict(cache, slot);
    memory_free(cache->slots);
    *cache = (struct document_cache){0};
}

const struct decoded_document *document_cache_find(const struct document_cache *cache,
                                                   struct slice text)
{
    if (cache->bytes == 0 || !document_cache_admits(text)) return NULL;
    const struct decoded_document *found = cache->slots[slot_of(text)];
    return found != NULL && slice_equal(found->text, text) ? found : NULL;
}

bool document_cache_admits(struct slice text)
{
    return text.size >= TEXT_BYTES_MIN && text.size <= BYTES_MAX / TEXT_SHARE;
}

void document_cache_add(struct document_cache *cache, struct decoded_document document)
{
    const size_t slot = slot_of(document.text), size = size_of(&document);
    if (cache->slots == NULL) cache->slots = memory_zero(SLOTS, sizeof *cache->slots);

    evict(cache, slot);
    while (cache->bytes > 0 && cache->bytes + size > BYTES_MAX) {
        cache->evicted = (cache->evicted + 1) % SLOTS;
        evict(cache, cache->evicted);
    }

    struct decoded_document *copy = memory_alloc(size);
    uint8_t *text = (uint8_t *)(copy + 1), *value = text + document.text.size;
    *copy = document;
    copy->text.data = memcpy(text, document.text.data, document.text.size);
    copy->value.data = memcpy(value, document.value.data, document.value.size);
    cache->slots[slot] = copy;
    cache->bytes += size;
}
