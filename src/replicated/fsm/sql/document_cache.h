/*
 * Remembers the values of the documents that were read or written lately, so that their texts need
 * not be parsed again.
 *
 * A value is found by its whole text, and not by its row. So nothing can become stale, and writes,
 * rollbacks and deploys need not tell the cache. Its memory is outside of Lua and of all limits for
 * scripts. Nodes have different contents, so a caller must charge the same steps with or without a
 * hit.
 */
#ifndef MOONCLAVE_REPLICATED_FSM_SQL_DOCUMENT_CACHE_H
#define MOONCLAVE_REPLICATED_FSM_SQL_DOCUMENT_CACHE_H

#include "base/buffer.h"

struct decoded_document {
    struct slice text;
    struct slice value; /* what document_from_text makes of the text */
    size_t item_count;  /* json_decoding_cost(text).values */
};

/* A struct that is filled with zeros is empty. */
struct document_cache {
    struct decoded_document **slots; /* chosen by the hash of the text; null until one is used */
    size_t bytes;                    /* of all documents */
    size_t evicted;                  /* the last slot that was emptied to make space */
};

void document_cache_deinit(struct document_cache *cache);
/* Returns the document with this text, or null. It is valid until the next one is added. */
const struct decoded_document *document_cache_find(const struct document_cache *cache,
                                                   struct slice text);
/* Returns false for a text that is too small to be worth keeping, or too large. */
bool document_cache_admits(struct slice text);
/* Copies a document whose text is admitted. It may evict others. */
void document_cache_add(struct document_cache *cache, struct decoded_document document);

#endif
