/*
 * The B+tree that keeps items in the order of their keys. Leaves are linked. An inner node's entry
 * i refers to the first item under its child i, so there are no separate separator keys: after a
 * change below, the entry is updated from the child. An inner node also counts the items under it,
 * which gives positions.
 *
 * A table with few keys is one small leaf that grows by doubling; only a root leaf is ever smaller
 * than NODE_MAX. A full node splits in two halves. If the new key goes to its end, the node stays
 * full and a new one begins, so keys inserted in order fill the leaves. Nodes that are only a
 * quarter full are merged with a neighbour if both fit. A full leaf first tries to pass items to a
 * neighbour, which keeps the leaves four fifths full in any order of keys.
 */
#include "replicated/state/internal.h"

#define NODE_MAX       32
#define NODE_FIRST     4
#define SPILL_FREE_MIN 4 /* a neighbour with fewer free entries takes no items */

/* ---- within a node ---- */

static struct state_item **items_of(const struct state_node *node)
{
    return (struct state_item **)(void *)(node->heads + node->capacity);
}

static struct state_node **children_of(const struct state_node *node)
{
    return (struct state_node **)(void *)(items_of(node) + node->capacity);
}

static size_t node_size(unsigned height, unsigned capacity)
{
    size_t entry = sizeof(uint64_t) + sizeof(struct state_item *);
    if (height > 0) entry += sizeof(struct state_node *);
    return sizeof(struct state_node) + capacity * entry;
}

static struct state_node *node_new(unsigned height, unsigned capacity)
{
    struct state_node *node = pool_alloc(node_size(height, capacity));
    *node = (struct state_node){.capacity = (uint16_t)capacity, .height = (uint16_t)height};
    return node;
}

static void node_free(struct state_node *node)
{
    pool_free(node, node_size(node->height, node->capacity));
}

/* Prefetch a node, or the items of a node, so that the cache misses overlap. */
#define PREFETCH_NODE(node) \
    for (size_t byte = 0; byte < node_size(0, NODE_MAX); byte += 64) \
    __builtin_prefetch((const char *)(node) + byte)
#define PREFETCH_ITEMS(node) \
    for (unsigned entry = 0; entry < (node)->count; entry++) \
    __builtin_prefetch(items_of(node)[entry])

/* Moves heads, items and, in inner nodes, children. */
static void move_entries(struct state_node *to, size_t at, const struct state_node *from,
                         size_t first, size_t count)
{
    if (count == 0) return;
    memmove(to->heads + at, from->heads + first, count * sizeof *to->heads);
    memmove(items_of(to) + at, items_of(from) + first, count * sizeof(struct state_item *));
    if (to->height == 0) return;
    memmove(children_of(to) + at, children_of(from) + first, count * sizeof(struct state_node *));
}

static struct slice key_bytes(struct state_key key, uint8_t integer[8])
{
    if (key.is_string) return key.string;
    integer_key_write(integer, key.integer);
    return slice_of(integer, 8);
}

static uint64_t word_at(const uint8_t *bytes)
{
    return __builtin_bswap64(get_u64(bytes));
}

/* A head is big-endian, so that heads compare like the bytes; a short key is padded with zeros. */
static uint64_t head_of(struct slice key, uint32_t prefix)
{
    if (key.size >= prefix + 8u) return word_at(key.data + prefix);
    if (key.size >= 8 && key.size > prefix)
        return word_at(key.data + key.size - 8) << 8 * (prefix + 8 - key.size);
    uint64_t head = 0;
    for (size_t i = prefix; i < key.size; i++)
        head |= (uint64_t)key.data[i] << (56 - 8 * (i - prefix));
    return head;
}

/* Returns 0 if the key begins with the node's prefix. Otherwise the result is negative if the key
 * sorts before all keys with that prefix, and positive if it sorts after them. */
static int compare_prefix(const struct state_node *node, struct slice key)
{
    if (node->prefix == 0) return 0;
    size_t shared = key.size < node->prefix ? key.size : node->prefix;
    int order = shared ? memcmp(key.data, item_bytes(items_of(node)[0]).data, shared) : 0;
    return order ? order : -(key.size < node->prefix);
}

/* Finds the first entry at or above a key that shares the node's prefix. An item is read only if
 * the heads are equal. Then a key that ends within its head is a prefix of the other key, and the
 * sizes decide. */
static uint32_t bound_by_heads(const struct state_node *node, struct slice key, bool *exact)
{
    uint64_t head = head_of(key, node->prefix);
    uint32_t low = 0, high = node->count;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        bool below = node->heads[middle] < head;
        if (node->heads[middle] == head) {
            struct slice there = item_bytes(items_of(node)[middle]);
            int order = key.size > node->prefix + 8u
                            ? slice_compare(there, key)
                            : (there.size > key.size) - (there.size < key.size);
            if ((*exact = order == 0)) return middle;
            below = order < 0;
        }

        if (below) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* Finds the first entry at or above the key. */
INLINE_CALLS static uint32_t bound(const struct state_node *node, struct slice key, bool *exact)
{
    *exact = false;
    int order = compare_prefix(node, key);
    if (order != 0) return order < 0 ? 0 : node->count;
    return bound_by_heads(node, key, exact);
}

/* Finds the leaf that contains the key, if any does: follows the last child whose first item is not
 * above the key. */
static const struct state_node *descend(const struct state_node *node, struct slice key)
{
    while (node->height > 0) {
        bool exact;
        uint32_t i = bound(node, key, &exact);
        node = children_of(node)[exact || i == 0 ? i : i - 1];
    }
    return node;
}

/* ---- finding ---- */

INLINE_CALLS struct state_item *btree_find(const struct state_node *root, struct state_key key)
{
    if (!root) return NULL;
    uint8_t integer[8];
    struct slice bytes = key_bytes(key, integer);
    const struct state_node *leaf = descend(root, bytes);
    bool exact = false;
    uint32_t at = bound_by_heads(leaf, bytes, &exact);
    if (!exact) return NULL;
    /* The prefix is compared last, with the item that was found, so that no other item is read. */
    struct state_item *item = items_of(leaf)[at];
    return leaf->prefix == 0 || slice_equal(item_bytes(item), bytes) ? item : NULL;
}

struct btree_position btree_seek(const struct state_node *root, const struct state_key *key,
                                 bool beyond, bool reverse)
{
    struct btree_position nowhere = {NULL, 0};
    const struct state_node *node = root;
    if (!node) return nowhere;

    if (!key) {
        while (node->height > 0)
            node = children_of(node)[reverse ? node->count - 1 : 0];
        return (struct btree_position){node, reverse ? node->count - 1u : 0};
    }

    uint8_t integer[8];
    struct slice bytes = key_bytes(*key, integer);
    node = descend(node, bytes);
    bool exact;
    struct btree_position position = {node, bound(node, bytes, &exact)};
    if (exact && !beyond) return position;

    if (reverse) {
        if (position.at > 0) return (struct btree_position){node, position.at - 1};
        position.at = 0;
        return btree_step(position, true);
    }

    if (exact) return btree_step(position, false);
    if (position.at < node->count) return position;
    return node->next ? (struct btree_position){node->next, 0} : nowhere;
}

struct btree_position btree_step(struct btree_position position, bool reverse)
{
    const struct state_node *leaf = position.leaf;
    if (!reverse) {
        if (position.at + 1 < leaf->count) return (struct btree_position){leaf, position.at + 1};
        if (leaf->next) PREFETCH_ITEMS(leaf->next);
        if (leaf->next && leaf->next->next) PREFETCH_NODE(leaf->next->next);
        return (struct btree_position){leaf->next, 0};
    }
    if (position.at > 0) return (struct btree_position){leaf, position.at - 1};
    const struct state_node *before = leaf->previous;
    return (struct btree_position){before, before ? before->count - 1u : 0};
}

struct state_item *btree_item(struct btree_position position)
{
    return position.leaf ? items_of(position.leaf)[position.at] : NULL;
}

/* ---- positions ---- */

static uint32_t total_of(const struct state_node *node)
{
    return node->height > 0 ? node->total : node->count;
}

static uint32_t total_before(const struct state_node *node, uint32_t child)
{
    uint32_t total = 0;
    for (uint32_t i = 0; i < child; i++)
        total += total_of(children_of(node)[i]);
    return total;
}

uint32_t btree_rank(const struct state_node *root, struct state_key key, bool including)
{
    if (!root) return 0;
    uint8_t integer[8];
    bool exact;
    uint32_t i = bound(root, key_bytes(key, integer), &exact);
    if (root->height == 0) return i + (exact && including);
    if (!exact && i > 0) i--;
    return total_before(root, i) + btree_rank(children_of(root)[i], key, including);
}

struct state_item *btree_select(const struct state_node *root, uint32_t below)
{
    assert(below < total_of(root));
    if (root->height == 0) return items_of(root)[below];
    struct state_node **child = children_of(root);
    for (; below >= total_of(*child); child++)
        below -= total_of(*child);
    return btree_select(*child, below);
}

/* Each key at or below the result so far increases the result by one. */
int64_t btree_absent(const struct state_node *root, int64_t nth)
{
    for (uint32_t i = 0; root && i < root->count && item_key(items_of(root)[i]).integer <= nth;
         i++) {
        uint32_t keys = root->height > 0 ? total_of(children_of(root)[i]) : 1;
        if (root->height > 0 &&
            (i + 1 == root->count || item_key(items_of(root)[i + 1]).integer > nth + keys))
            return btree_absent(children_of(root)[i], nth);
        nth += keys;
    }
    return nth;
}

/* ---- inserting ---- */

static uint32_t common_prefix(struct slice a, struct slice b, uint32_t max)
{
    size_t limit = a.size < b.size ? a.size : b.size;
    if (limit > max) limit = max;
    uint32_t same = 0;
    while (same < limit && a.data[same] == b.data[same])
        same++;
    return same;
}

static void set_prefix(struct state_node *node, uint32_t prefix)
{
    node->prefix = prefix;
    PREFETCH_ITEMS(node);
    struct state_item **items = items_of(node);
    for (uint32_t i = 0; i < node->count; i++)
        node->heads[i] = head_of(item_bytes(items[i]), prefix);
}

/* A key without the node's prefix shortens the prefix for all. */
static void set_item(struct state_node *node, uint32_t i, struct state_item *item)
{
    struct state_item **items = items_of(node);
    if (items[i] == item) return;
    items[i] = item;
    uint32_t prefix = 0;
    if (node->count > 1)
        prefix = common_prefix(item_bytes(item), item_bytes(items[i ? 0 : 1]), node->prefix);
    if (prefix < node->prefix) {
        set_prefix(node, prefix);
    } else {
        node->heads[i] = head_of(item_bytes(item), node->prefix);
    }
}

static void insert_entry(struct state_node *node, uint32_t i, struct state_item *item,
                         struct state_node *child)
{
    assert(node->count < node->capacity && i <= node->count);
    move_entries(node, i + 1, node, i, node->count - i);
    if (node->height > 0) children_of(node)[i] = child;
    node->count++;
    items_of(node)[i] = NULL;
    set_item(node, i, item);
}

/* If the root has split (`right` is not null), a new root is put above both halves. */
static void raise_root(struct state_node **root, struct state_node *right)
{
    if (!right) return;
    struct state_node *left = *root;
    assert(left->height == right->height);
    *root = node_new(left->height + 1u, NODE_MAX);
    insert_entry(*root, 0, items_of(left)[0], left);
    insert_entry(*root, 1, items_of(right)[0], right);
    (*root)->total = total_of(left) + total_of(right);
}

/* The keys are in order: a prefix shared by the first and the last is shared by all. */
static uint32_t longest_prefix(const struct state_node *node)
{
    if (node->count < 2) return 0;
    struct state_item **items = items_of(node);
    return common_prefix(item_bytes(items[0]), item_bytes(items[node->count - 1]), UINT32_MAX);
}

static void lengthen_prefix(struct state_node *node)
{
    uint32_t prefix = longest_prefix(node);
    if (prefix != node->prefix) set_prefix(node, prefix);
}

static struct state_node *grow(struct state_node *node)
{
    assert(node->height == 0 && !node->next && !node->previous);
    struct state_node *larger = node_new(0, node->capacity * 2u);
    larger->count = node->count;
    move_entries(larger, 0, node, 0, node->count);
    set_prefix(larger, longest_prefix(larger));
    node_free(node);
    return larger;
}

static struct state_node *split(struct state_node *node, unsigned keep)
{
    assert(node->count == NODE_MAX);
    assert(keep <= NODE_MAX);
    struct state_node *right = node_new(node->height, NODE_MAX);
    size_t moved = node->count - keep;
    move_entries(right, 0, node, keep, moved);

    if (node->height == 0) {
        right->next = node->next;
        right->previous = node;
        if (node->next) node->next->previous = right;
        node->next = right;
    }

    right->count = (uint16_t)moved;
    node->count = (uint16_t)keep;
    right->prefix = node->prefix;
    lengthen_prefix(right);
    lengthen_prefix(node);
    return right;
}

static struct state_node *add_entry(struct state_node **at, uint32_t i, struct state_item *item,
                                    struct state_node *child)
{
    struct state_node *node = *at;
    if (node->count < node->capacity) {
        insert_entry(node, i, item, child);
        return NULL;
    }

    if (node->capacity < NODE_MAX) {
        *at = grow(node);
        insert_entry(*at, i, item, child);
        return NULL;
    }

    struct state_node *right = split(node, i == node->count ? i : NODE_MAX / 2);
    if (i <= node->count && node->count < NODE_MAX) {
        insert_entry(node, i, item, child);
    } else {
        insert_entry(right, i - node->count, item, child);
    }

    if (node->height > 0) {
        right->total = total_before(right, right->count);
        node->total -= right->total;
    }
    return right;
}

/* Moves items from the full leaf i to a neighbour, until both have space. Returns false if both are
 * nearly full. */
static bool spill(struct state_node *node, uint32_t i)
{
    struct state_node **children = children_of(node), *full = children[i];
    bool left = i > 0 && children[i - 1]->count <= NODE_MAX - SPILL_FREE_MIN;
    if (!left && (i + 1 == node->count || children[i + 1]->count > NODE_MAX - SPILL_FREE_MIN))
        return false;

    assert(full->height == 0);
    assert(full->count == NODE_MAX);
    struct state_node *other = children[left ? i - 1 : i + 1];
    PREFETCH_ITEMS(full);
    uint32_t moved = (NODE_MAX - other->count) / 2u, kept = NODE_MAX - moved;
    for (uint32_t j = 0; j < moved; j++)
        insert_entry(other, left ? other->count : j, items_of(full)[left ? j : kept + j], NULL);
    if (left) move_entries(full, 0, full, moved, kept);
    full->count = (uint16_t)kept;
    lengthen_prefix(full);

    uint32_t second = left ? i : i + 1;
    set_item(node, second, items_of(children[second])[0]);
    return true;
}

/* Returns the new right half if the node was split. */
static struct state_node *insert_below(struct state_node **at, struct state_item *item)
{
    struct state_node *node = *at;
    /* A new node has no prefix yet, so keys that begin alike would all have the same head. */
    if (node->count == 2 && node->heads[0] == node->heads[1]) lengthen_prefix(node);
    bool exact;
    uint32_t i = bound(node, item_bytes(item), &exact);
    assert(!exact);
    if (node->height == 0) return add_entry(at, i, item, NULL);
    if (i > 0) i--;
    PREFETCH_NODE(children_of(node)[i]);
    if (node->height == 1 && children_of(node)[i]->count == NODE_MAX && spill(node, i))
        return insert_below(at, item);
    node->total++;
    struct state_node *right = insert_below(&children_of(node)[i], item);
    set_item(node, i, items_of(children_of(node)[i])[0]);
    if (!right) return NULL;
    return add_entry(at, i + 1, items_of(right)[0], right);
}

void btree_insert(struct state_node **root, struct state_item *item)
{
    if (!*root) *root = node_new(0, NODE_FIRST);
    raise_root(root, insert_below(root, item));
}

/* Follows the right edge without comparing keys. A full node stays full, and a new one begins after
 * it. */
static struct state_node *append_below(struct state_node **at, struct state_item *item)
{
    struct state_node *node = *at;
    if (node->height == 0) return add_entry(at, node->count, item, NULL);
    struct state_node *right = append_below(&children_of(node)[node->count - 1], item);
    return right ? add_entry(at, node->count, items_of(right)[0], right) : NULL;
}

void btree_append(struct state_node **root, struct state_item *item)
{
    if (!*root) *root = node_new(0, NODE_FIRST);
    struct state_node *leaf = *root;
    for (; leaf->height > 0; leaf = children_of(leaf)[leaf->count - 1])
        leaf->total++;
    if (leaf->count == leaf->capacity || leaf->prefix > 0) {
        raise_root(root, append_below(root, item));
        return;
    }
    leaf->heads[leaf->count] = head_of(item_bytes(item), 0);
    items_of(leaf)[leaf->count++] = item;
}

void btree_replace(struct state_node *root, struct state_item *item)
{
    bool exact;
    uint32_t i = bound(root, item_bytes(item), &exact);
    assert(exact || (root->height > 0 && i > 0));
    if (exact) items_of(root)[i] = item;
    if (root->height > 0) btree_replace(children_of(root)[exact ? i : i - 1], item);
}

/* ---- removing ---- */

static void remove_entry(struct state_node *node, uint32_t i)
{
    assert(i < node->count);
    move_entries(node, i, node, i + 1, node->count - i - 1u);
    node->count--;
    if (node->count < 2) set_prefix(node, 0);
}

static void free_child(struct state_node *node, uint32_t i)
{
    struct state_node *child = children_of(node)[i];
    if (child->next) child->next->previous = child->previous;
    if (child->previous) child->previous->next = child->next;
    node_free(child);
    remove_entry(node, i);
}

static void merge_if_small(struct state_node *node, uint32_t i)
{
    struct state_node **children = children_of(node);
    if (children[i]->count > NODE_MAX / 4 || node->count < 2) return;
    if (i == 0) i = 1;
    struct state_node *left = children[i - 1], *right = children[i];
    if (left->count + right->count > NODE_MAX * 3 / 4) return;
    assert(left->height == right->height);
    assert(left->height > 0 || left->next == right);
    assert(left->count + right->count <= left->capacity);
    move_entries(left, left->count, right, 0, right->count);
    left->count = (uint16_t)(left->count + right->count);
    left->total += right->total;
    set_prefix(left, longest_prefix(left));
    free_child(node, i);
}

static struct state_item *remove_below(struct state_node *node, struct slice key)
{
    bool exact;
    uint32_t i = bound(node, key, &exact);
    if (node->height == 0) {
        assert(exact);
        struct state_item *item = items_of(node)[i];
        remove_entry(node, i);
        return item;
    }

    assert(exact || i > 0); /* the key is not below the first key of the node */
    if (!exact) i--;
    node->total--;
    struct state_node *child = children_of(node)[i];
    struct state_item *item = remove_below(child, key);

    if (child->count == 0) {
        free_child(node, i);
    } else {
        set_item(node, i, items_of(child)[0]);
        merge_if_small(node, i);
    }
    return item;
}

struct state_item *btree_remove(struct state_node **root, struct state_key key)
{
    uint8_t integer[8];
    struct state_item *item = remove_below(*root, key_bytes(key, integer));
    while ((*root)->height > 0 && (*root)->count == 1) {
        struct state_node *only = children_of(*root)[0];
        node_free(*root);
        *root = only;
    }
    if ((*root)->count == 0) {
        node_free(*root);
        *root = NULL;
    }
    return item;
}

/* The recursion is as deep as the tree is high. */
void btree_free(struct state_node *root, void (*each)(struct state_item *item))
{
    if (!root) return;
    PREFETCH_ITEMS(root);
    if (root->next) PREFETCH_NODE(root->next);
    for (uint32_t i = 0; i < root->count; i++) {
        if (root->height > 0) {
            btree_free(children_of(root)[i], each);
        } else {
            each(items_of(root)[i]);
        }
    }
    node_free(root);
}
