/*
 * The third room: who takes part in the cluster. Hellos and addresses, bootstrap and joining, changes of membership,
 * the membership policy, and the wall clocks of the members.
 */
#ifndef MOONCLAVE_HOST_MEMBERS_MEMBERS_H
#define MOONCLAVE_HOST_MEMBERS_MEMBERS_H

#include "host/replica/replica.h"

/* ---- due.c: its part of a turn, from host->members_us on ---- */
static inline bool members_due(const struct host *host)
{
    return host->now_us >= host->members_us;
}
void members_prepare(struct host *host);
void members_act(struct host *host);
void members_settle(struct host *host);

/* ---- members.c ---- */
/* A member's wall clock, relative to this node's monotonic clock. */
struct clock_reading {
    bool heard; /* since this node leads */
    int64_t ahead_us;
    int64_t next_us; /* the best reading of the period that ends at until_us */
    uint64_t until_us;
};

/* From the last hello of a node; all 0 before one has come. */
struct said {
    uint64_t memory_bytes; /* 0: not known */
    struct platform platform;
};

/* What a member says about its state (compare.c). */
struct witness {
    uint64_t heard_us; /* its last note; 0: none */
    bool diverged;
    uint64_t round, hash; /* its question; round 0: none */
    raft_index index;
    uint64_t answered; /* the round of this node that it has answered last ... */
    bool knows;        /* ... with a hash: */
    uint64_t answer;
    raft_index differs; /* its state differs from this node's since that entry; 0: not as far as is known */
    bool exact;         /* ... and did not before it */
};

/* A server of the effective configuration, this node included. */
struct member {
    struct raft_id id;
    uint64_t incarnation;
    char address[ADDRESS_MAX + 1];
    uint64_t lost_until_us; /* its connection broke: no forwards until then or its next hello */
    bool release_warned;
    bool guest;           /* its last hello was from a blank node that asks to join: it keeps asking until it hears that
                             it is a member */
    raft_index committed; /* its commit index, from its last hello; 0: not known */
    raft_term committed_term, said_in; /* of the entry at `committed`; of the node when it sent that hello */
    raft_index lost;                   /* committed there but missing on this leader (loss.c); 0: none */
    uint64_t since_us;                 /* known as a member since then */
    uint64_t healthy_us;               /* healthy since then, for the policy; 0: not healthy */
    /* places.c */
    bool met;                 /* has said hello since this node started */
    char at[ADDRESS_MAX + 1]; /* its address, from its newest hello; "": not known, or no longer there */
    uint64_t life;            /* the process that sent it; 0: not known, or its connection broke */
    uint64_t foretold_us;     /* the configuration has a new address for it: wait until then for its move */
    uint64_t doubted_us;      /* asked to say hello then, because another process used its id; 0: not asked */
    bool answered;            /* it has said hello since then */
    uint64_t last_life, former_life, newest_life; /* the last two processes that said hello, and the one that appeared
                                                     later */
    unsigned returns;                             /* how often the two have alternated */
    char rival[ADDRESS_MAX + 1];                  /* address of another process that was refused */
    uint64_t rival_us;                            /* when it was last refused; 0: never */
    struct said said;
    bool votes;     /* in the newest configuration, not only in the outgoing one */
    bool clock_off; /* a warning was logged */
    struct clock_reading clock;
    struct witness witness;
};

/* The members, and other nodes that this one communicates with. */
struct roster {
    struct member *members;
    size_t member_count, learner_count;
    struct contact *contacts;
    size_t contact_count, contact_capacity;
    char former_address[ADDRESS_MAX + 1]; /* this node's address in the configuration when it started at another one;
                                             "": no need to check there */
    uint64_t former_until_us;
    size_t hints;            /* number of addresses without an id that the transport tries */
    bool places_differ;      /* a member has another address than in the configuration */
    bool named;              /* this node is in the effective configuration */
    raft_index member_until; /* index of the newest configuration with this node, + 1; 0: none */
    bool resumed;            /* started with a log and has not led, so it may not know its newest membership */
    bool asks_place;         /* has asked if it is still a member */
    uint64_t introduce_us;   /* when to say hello again without a leader; 0: not planned */
};

struct member *member_find(const struct host *host, const char *id); /* null: none */
void members_set(struct host *host, const struct raft_configuration *configuration);
void members_tell(struct host *host);                               /* tells the transport which peers to connect to */
bool member_speaks(struct host *host, const struct identity *from); /* may it send Raft messages? */
bool member_says(struct host *host, const struct identity *from, enum raft_message_type type);
enum error_code hello_check(struct host *host, const struct hello *hello, struct error *error);
void host_lost_its_data(struct host *host, const char *by);

void members_leave(struct host *host);       /* stops this node if it was removed */
void members_reintroduce(struct host *host); /* says hello again after a long time without a leader */
void host_removed(struct host *host, const char *by);
void members_look_for_self(struct host *host); /* is this node in the configuration? */
void members_remember(struct host *host, const struct raft_durable *durable);
void members_named_until(struct host *host, raft_index index); /* this node is in the configuration of that index */

/* ---- contacts.c ---- */
#define GUESTS_MAX   16
#define CONTACTS_MAX 512                /* all others: a new member may not know any member of a large cluster yet */
#define CONTACT_US   UINT64_C(60000000) /* a contact is forgotten after this time of silence */

/* A node outside the effective configuration that this one communicates with. */
struct contact {
    struct raft_id id;
    uint64_t incarnation;
    char address[ADDRESS_MAX + 1];
    uint64_t life; /* as in struct member */
    uint64_t until_us;
    bool guest, left;     /* blank and asks to join; a former member that has said nothing since */
    raft_index proof;     /* the entry that this node proposed after the contact's hello */
    raft_term proof_term; /* 0: none */
    struct said said;
};

struct contact *contact_find(struct host *host, const char *id); /* null: none */
void contact_note(struct host *host, const struct hello *hello);
void contact_prove_lead(struct host *host, const struct hello *hello); /* after contact_note */
bool contact_lead_is_proven(struct host *host, const struct identity *to);
void contact_keep(struct host *host, const struct member *left);
void contact_heard(struct host *host, const char *id);
bool contacts_prune(struct host *host);
void contact_expect(struct host *host, const char *id, const char *address);
/* A guest may only ask to join; so may a new member that does not know yet that it was added. */
bool contact_may_ask(struct host *host, const struct identity *from, const struct request *request);

/* ---- places.c: addresses of the members ---- */
const char *member_place(const struct member *member); /* the address to connect to; "": none */
void place_begin(struct host *host, struct member *member, const struct contact *contact);
void place_foretold(struct host *host, struct member *member);
void places_compare(struct host *host); /* compares addresses with the configuration */
bool place_is_taken(const struct host *host, const struct member *member); /* is another node now at its address? */
/* Checks the hello of a member with the expected incarnation. */
enum error_code place_check(struct host *host, struct member *member, const struct hello *hello, struct error *error);
enum error_code place_check_own(struct host *host, const struct hello *hello, struct error *error);
void place_hear(struct host *host, struct member *member, const struct hello *hello);
void place_lost(struct host *host, struct member *member); /* its connection broke */
void place_refused(struct host *host, const char *text);   /* another process runs under the id of this node */
/* Adds addresses where missing members may be; returns the new number of peers. */
size_t places_hint(struct host *host, struct host_peer *peers, size_t count);
void places_turn(struct host *host);

/* ---- loss.c: committed entries that a leader lacks ---- */
void loss_warn_dropped(struct host *host, const struct raft_durable *durable); /* at the start */
void loss_tell(struct host *host, struct hello *hello); /* adds what this node knows of its log */
void loss_heard(struct host *host, struct member *member, const struct hello *hello); /* a member's */
void loss_look(struct host *host);                                                    /* this node has begun to lead */

/* ---- clocks.c ---- */
void clocks_turn(struct host *host);
void clock_begin(struct host *host);                                    /* a reign */
void clock_hear(struct host *host, const struct raft_message *message); /* an APPEND_RESULT */

/* ---- compare.c ---- */
static inline bool compare_due(const struct host *host)
{
    return host->now_us >= host->divergence->beat_us || host->divergence->auditing || state_diverged(host);
}
bool compare_turn(struct host *host); /* true: more to do */
void compare_hear(struct host *host, const struct identity *from, struct slice note);
void compare_choose(struct host *host, struct waiter *waiter, const char *id); /* on the leader */

/* ---- room.c ---- */
void room_heard(struct host *host, const struct hello *hello); /* of a node that was accepted */
struct said room_said(const struct host *host, const struct member *member);
void room_choose(const struct host *host, struct settings *settings); /* the default of state_bytes_max, for INIT */

/* ---- bootstrap.c ---- */
enum bootstrap_stage {
    BOOTSTRAP_NONE,      /* not blank */
    BOOTSTRAP_GATHERING, /* waits for the hellos of all --peers */
    BOOTSTRAP_JOINING,   /* asks a member to join */
    BOOTSTRAP_STORING,   /* the first configuration is being stored */
    BOOTSTRAP_REFUSED,   /* the disk was full: retry at retry_us */
};

/* One address of --peers or --join. */
struct candidate {
    char address[ADDRESS_MAX + 1];
    struct raft_id expected; /* from id=address; "": any */
    struct raft_id id;       /* from its hello; "": none yet */
    uint64_t incarnation;
    uint64_t complained; /* hash of the last warning, which is not repeated */
    bool leads;          /* named as the leader by another member: ask it after its hello */
    struct said said;
};

struct bootstrap {
    enum bootstrap_stage stage;
    struct candidate *candidates; /* sorted by address at the start */
    size_t count;
    uint64_t peers_hash;
    uint64_t retry_us;
    uint64_t cluster;            /* id of the cluster of host->first_configuration, until it is stored */
    uint64_t complained;         /* as in struct candidate, for nodes that are not in the list */
    struct error error;          /* what is wrong with the list; code OK: nothing */
    bool joining;                /* started with --join: the candidates are members of the cluster */
    struct raft_id door;         /* JOINING: the member to ask; "": none has answered yet */
    uint64_t ask_us;             /* when to ask next */
    bool ask_again, asked_again; /* ask the same member again, once, because its answer may have been lost */
    uint64_t request_id;         /* of the pending request; 0: none */
    uint64_t refused;            /* hash of the last temporary refusal, which is not logged again */
    struct buffer labels;        /* for this node */
    raft_term init_term;         /* in which this node proposed INIT; 0: never */
};

void bootstrap_init(struct host *host, const struct host_options *options);
void bootstrap_deinit(struct host *host);
void bootstrap_begin(struct host *host);
enum error_code bootstrap_hello(struct host *host, const struct hello *hello, struct error *error);
void bootstrap_stored(struct host *host);
void core_start(struct host *host, const struct raft_durable *durable); /* starts the Raft core */
void bootstrap_app(struct host *host); /* a new leader proposes INIT in a new cluster */
void bootstrap_timer(struct host *host);
uint64_t bootstrap_wakes_us(const struct host *host); /* 0: no need */
void bootstrap_turn(struct host *host);               /* asks to join when it is time */
void bootstrap_ask_leader(struct host *host);         /* asks all members for the address of the leader */
/* true: it was the answer to such a request. */
bool bootstrap_answered(struct host *host, const struct identity *from, uint64_t request_id, const struct reply *reply);

/* ---- admin.c ---- */
/* Changes that the leader makes by itself, without a waiting request. */
typedef enum error_code configuration_edit(struct raft_configuration *wanted, const char *id, const char *value);
bool admin_may_edit(struct host *host); /* no other change or transfer is in progress; refreshes host->status */
enum error_code admin_edit(struct host *host, configuration_edit *edit, const struct raft_id *id, const char *value);
configuration_edit edit_to_voter;

void admin_turn(struct host *host);
void admin_transfers(struct host *host);

/* A learner's label: when it becomes a voter. WANTS_POLICY: when the policy says so. */
#define WANTS        HOST_OWN_LABELS "wants"
#define WANTS_VOTER  "voter"
#define WANTS_POLICY "policy"
const char *server_wants(const struct raft_server *server); /* value of the label; "": none */

/* ---- config.c: the action `config` ---- */
/* Changes the settings of this node and refuses wrong requests. false: the request is for the leader. */
bool settings_ask(struct host *host, struct waiter *waiter);
void revoke_propose(struct host *host, struct waiter *waiter, struct slice arguments);   /* on the leader */
void settings_propose(struct host *host, struct waiter *waiter, struct slice arguments); /* on the leader */

/* ---- policy.c ---- */
#define POLICY_CASES 16
#define POLICY_SAID  8

enum policy_verdict { POLICY_ASKED, POLICY_LEARNER, POLICY_VOTER, POLICY_REFUSED, POLICY_FAILED };

/* A server that asks to join, and the answer of the policy. */
struct policy_case {
    uint64_t hash;       /* of everything that the policy is told about it */
    uint64_t request_id; /* 0: a free place */
    uint64_t asked_us;
    enum policy_verdict verdict;
    struct error error; /* REFUSED, FAILED: why */
};

struct policy {
    bool leads;           /* this node leads, and the next three fields are valid */
    uint64_t review_us;   /* when to ask about all servers next */
    uint64_t transfer_us; /* the policy may not transfer leadership before then */
    uint64_t tickets;     /* the last one used */
    uint64_t request_id;  /* of the pending question about all servers; 0: none */
    uint64_t asked_us;
    struct policy_case cases[POLICY_CASES];
    uint64_t said[POLICY_SAID]; /* hashes of the last log messages, which are not repeated */
    size_t said_at;
    struct error problem; /* why it failed last time; code OK: it did not */
    struct error refusal; /* the last refused action and the reason */
    struct error done;    /* the last action done */
};

bool policy_runs(const struct host *host); /* there is a policy, which decides who votes */
void policy_turn(struct host *host);
void policy_hear(struct host *host, uint64_t request_id, struct slice actions, const struct error *problem);
uint64_t policy_wakes_us(const struct host *host);
/* May this new server join? OK: as a learner, and *votes: it becomes a voter once it has caught up, without asking the
 * policy again. UNAVAILABLE: no answer yet, or (*failed) the policy has failed. REFUSED. Needs host->status. */
enum error_code policy_admit(struct host *host, const struct raft_server *server, bool *votes, bool *failed,
                             struct error *error);
bool label_is_own(const struct raft_label *label);                              /* reserved for the program */
void policy_write_labels(const struct raft_server *server, struct buffer *out); /* without the reserved ones */
void policy_write_status(const struct host *host, struct buffer *out);          /* one map */

bool policy_read_action(struct mp_reader *reader, struct slice *verb, struct slice *text); /* [verb, text] */
void policy_say_once(struct host *host, enum log_level level, const char *text);

/* ---- policy_action.c: with a fresh host->status ---- */
bool policy_acts(struct slice verb); /* is it an action on a member? */
/* true: done. `too_many`: the actions of the answer together would take too many votes. */
bool policy_act(struct host *host, struct slice verb, struct slice text, bool too_many);
bool policy_takes_too_many(const struct host *host, struct slice actions); /* of a well-formed answer */

/* ---- policy_view.c ---- */
/* All servers of host->status, and `candidate`, which asks to join (null: none). */
void policy_write_view(const struct host *host, const struct raft_server *candidate, struct buffer *out);
bool policy_heard(const struct host *host, const char *id); /* it answers this leader, or is this node */
/* The same, and its connection has not broken since: false soon after a node dies. */
bool policy_answers(const struct host *host, const struct raft_peer_status *peer);
size_t policy_voters(const struct host *host, const struct raft_server *without, size_t *heard); /* also those heard */
const struct raft_peer_status *policy_peer(const struct raft_status *status, const char *id);    /* not a peer: all 0 */

#endif
