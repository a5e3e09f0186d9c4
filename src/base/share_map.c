/* The amount that each client holds (shares.h), as a hash table with linear probing, which is at
 * most half full. */
#include "base/shares.h"

#include "base/memory.h"

#include <assert.h>

#define SLOTS_MIN 16

struct share {
    uint64_t client;
    uint64_t amount; /* 0: the slot is free */
};

static struct share *next_slot(const struct shares *shares, struct share *slot)
{
    return slot + 1 < shares->slots + shares->slot_count ? slot + 1 : shares->slots;
}

/* Returns the client's slot, or else the free slot that it would get. */
static struct share *slot_of(const struct shares *shares, uint64_t client)
{
    struct share *slot = &shares->slots[client & (shares->slot_count - 1)];
    while (slot->amount != 0 && slot->client != client)
        slot = next_slot(shares, slot);
    return slot;
}

static void grow(struct shares *shares)
{
    const struct shares old = *shares;
    shares->slot_count = old.slot_count > 0 ? 2 * old.slot_count : SLOTS_MIN;
    shares->slots = memory_zero(shares->slot_count, sizeof *shares->slots);
    for (size_t i = 0; i < old.slot_count; i++) {
        if (old.slots[i].amount != 0) *slot_of(shares, old.slots[i].client) = old.slots[i];
    }
    memory_free(old.slots);
}

void shares_deinit(struct shares *shares)
{
    memory_free(shares->slots);
    *shares = (struct shares){0};
}

void shares_add(struct shares *shares, uint64_t client, uint64_t amount)
{
    if (amount == 0) return;
    if (2 * shares->client_count >= shares->slot_count) grow(shares);
    struct share *slot = slot_of(shares, client);
    shares->client_count += slot->amount == 0;
    shares->total += amount;
    *slot = (struct share){client, slot->amount + amount};
}

void shares_remove(struct shares *shares, uint64_t client, uint64_t amount)
{
    if (amount == 0) return;
    struct share *slot = slot_of(shares, client);
    assert(slot->amount >= amount);
    shares->total -= amount;
    slot->amount -= amount;
    if (slot->amount > 0) return;
    shares->client_count--;
    /* A search ends at a free slot, so the clients after this slot are inserted again. */
    while ((slot = next_slot(shares, slot))->amount != 0) {
        const struct share moved = *slot;
        slot->amount = 0;
        *slot_of(shares, moved.client) = moved;
    }
}

uint64_t shares_of(const struct shares *shares, uint64_t client)
{
    return shares->client_count > 0 ? slot_of(shares, client)->amount : 0;
}
