// Requires a ticket, sheds on a long queue and caps the TTL.
//
// This is a Leasehold policy. The server calls `describe` to learn its settings, `check` to
// validate their values, and `evaluate` for each request for a lock. To shed a request is to tell
// its client to retry later. Each call starts with fresh memory, so static variables can hold the
// results.

#include "leasehold.h"

enum { MAX_TTL, MAX_DEPTH, KEY_COUNT };

static const SettingHelp KEYS[KEY_COUNT] = {
    [MAX_TTL] = {
        .key = TEXT("max_ttl_ms"),
        .kind = TEXT("int"),
        .default_value = {true, {VALUE_INT, .number = 30000}},
        .help = TEXT("The longest TTL."),
    },
    [MAX_DEPTH] = {
        .key = TEXT("max_queue_depth"),
        .kind = TEXT("int"),
        .default_value = {true, {VALUE_INT, .number = 100}},
        .help = TEXT("Shed once this many wait."),
    },
};

const About *describe(void) {
    static const About about = {
        .name = TEXT("example-c"),
        .version = TEXT("0.1.0"),
        .summary = TEXT("Requires a ticket, sheds on a long queue and caps the TTL"),
        .settings = {KEYS, KEY_COUNT},
    };
    return &about;
}

const Problems *check(const Setting *settings, size_t count) {
    static Problems problems;
    Problem *found = allocate(count * sizeof(Problem), alignof(Problem));
    problems.items = found;
    for (const Setting *setting = settings; setting < settings + count; setting++) {
        int64_t number = setting->value.tag == VALUE_INT ? setting->value.number : -1;
        Text message = TEXT("unknown setting; use max_ttl_ms, max_queue_depth");
        if (text_equal(setting->key, KEYS[MAX_TTL].key)) {
            if (number >= 1) continue;
            message = (Text)TEXT("write a whole number of at least 1");
        } else if (text_equal(setting->key, KEYS[MAX_DEPTH].key)) {
            if (number >= 0) continue;
            message = (Text)TEXT("write a whole number of at least 0");
        }
        found[problems.count++] = (Problem){setting->key, message};
    }
    return &problems;
}

// The value of a setting, or its default.
static uint64_t limit(const Input *input, size_t key) {
    for (size_t i = 0; i < input->settings.count; i++) {
        const Setting *setting = &input->settings.items[i];
        if (text_equal(setting->key, KEYS[key].key)) return (uint64_t)setting->value.number;
    }
    return (uint64_t)KEYS[key].default_value.value.number;
}

static bool has_ticket(const Request *request) {
    for (size_t i = 0; i < request->metadata.count; i++) {
        const Entry *entry = &request->metadata.items[i];
        if (text_equal(entry->key, (Text)TEXT("ticket"))) return entry->value.length > 0;
    }
    return false;
}

const Outcome *evaluate(const Input *input) {
    static Outcome outcome = {.decision = ALLOW};
    if (input->request.operation == RENEW) return &outcome;

    if (!has_ticket(&input->request)) {
        Text reason = TEXT("add a ticket to the metadata");
        outcome = (Outcome){.decision = DENY, .deny = {TEXT("missing_ticket"), reason}};
    } else if (input->load.queue_depth >= limit(input, MAX_DEPTH)) {
        outcome = (Outcome){.decision = SHED, .shed = {1000, TEXT("the queue is full")}};
    } else {
        // This is an upper limit: a shorter TTL stays as it is, and renewals cannot exceed it.
        outcome = (Outcome){.decision = ADJUST, .adjust.ttl_ms = {true, limit(input, MAX_TTL)}};
    }
    return &outcome;
}
