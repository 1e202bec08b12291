// The SDK for a Leasehold policy in C. Include it in exactly one source file. It needs no C
// library.
//
// The structs match the types of wit/policy.wit (leasehold:policy@0.1.0), which explains their
// fields. Their layout follows the canonical ABI of WebAssembly components on wasm32, so the host
// (the server that runs the policy) reads and writes them directly. Do not reorder any field.
#pragma once

#include <stddef.h>
#include <stdint.h>

#define EXPORT(name) __attribute__((export_name(name)))
#define LIST(type) struct { const type *items; size_t count; }
#define TEXT(literal) {literal, sizeof literal - 1}

// A string in UTF-8, without a terminating zero.
typedef struct { const char *bytes; size_t length; } Text;
typedef LIST(Text) Texts;

typedef struct {
    enum : uint8_t { VALUE_FLAG, VALUE_INT, VALUE_TEXT, VALUE_TEXTS } tag;
    union { bool flag; int64_t number; Text text; Texts texts; };
} Value;

typedef struct { Text key; Value value; } Setting;

typedef struct {
    Text key, kind;
    bool required;
    struct { bool present; Value value; } default_value;
    Text help;
} SettingHelp;

typedef struct { Text name, version, summary; LIST(SettingHelp) settings; } About;
typedef struct { Text key, message; } Problem;
typedef LIST(Problem) Problems;
typedef struct { Text key, value; } Entry;

typedef struct {
    enum : uint8_t { ACQUIRE, RENEW } operation;
    Text resource_name, domain, client_id, principal;
    enum : uint8_t { EXCLUSIVE, SHARED } mode;
    uint64_t ttl_ms, wait_ms;
    uint8_t priority;
    LIST(Entry) metadata;
    uint64_t received_ms;
} Request;

typedef struct { Text client_id; uint64_t held_ms, remaining_ms; } Holder;

typedef struct {
    uint32_t queue_depth;
    LIST(Holder) resource_holders;
    uint32_t client_held, client_queued, node_inflight, node_limit;
    uint64_t p50_us, p99_us, raft_lag;
} Load;

// The arguments of `evaluate`. The canonical ABI passes more than 16 values as one struct in
// memory.
typedef struct { Request request; Load load; LIST(Setting) settings; } Input;

typedef struct {
    enum : uint8_t { ALLOW, DENY, ADJUST, SHED } decision;
    union {
        struct { Text code, reason; } deny;
        struct {
            struct { bool present; uint64_t value; } ttl_ms, wait_ms;
            struct { bool present; uint8_t value; } priority;
        } adjust;
        struct { uint32_t retry_after_ms; Text reason; } shed;
    };
    Texts notes;
} Outcome;

static_assert(sizeof(Request) == 80 && sizeof(Load) == 56 && sizeof(Setting) == 24);
static_assert(sizeof(SettingHelp) == 56 && sizeof(Outcome) == 56);

EXPORT("describe") const About *describe(void);
EXPORT("check") const Problems *check(const Setting *settings, size_t count);
EXPORT("evaluate") const Outcome *evaluate(const Input *input);

static inline bool text_equal(Text a, Text b) {
    if (a.length != b.length) return false;
    for (size_t i = 0; i < a.length; i++) {
        if (a.bytes[i] != b.bytes[i]) return false;
    }
    return true;
}

// Ends the call as a failure. `leasehold policy test` prints the file, the line and the literal.
#define PANIC(literal) panic_at(__FILE__ ":" LINE_TEXT(__LINE__) ": " literal)
#define LINE_TEXT(line) QUOTED(line)
#define QUOTED(word) #word

[[noreturn]] static inline void panic_at(const char *text) {
    // A policy cannot call the host. So after a trap, the host searches the memory for the mark,
    // the bytes FF "panic:" FF, and reads the text after it.
    static volatile struct { uint64_t mark; char text[512]; } record;
    for (size_t i = 0; text[i] && i < sizeof record.text; i++) record.text[i] = text[i];
    record.mark = 0xff3a63696e6170ff;
    __builtin_trap();
}

// Returns zeroed memory. Nothing is freed: the instance ends with the call.
static void *allocate(size_t size, size_t align) {
    enum { PAGE = 65536 };
    extern char __heap_base;
    static uintptr_t next = (uintptr_t)&__heap_base;

    uintptr_t start = (next + align - 1) & -align;
    if (__builtin_add_overflow(start, size, &next)) __builtin_trap();
    size_t needed = (next - 1) / PAGE + 1, pages = __builtin_wasm_memory_size(0);
    if (needed > pages && __builtin_wasm_memory_grow(0, needed - pages) == SIZE_MAX) {
        __builtin_trap();
    }
    return (void *)start;
}

// The host calls this to allocate memory for the arguments of a call.
EXPORT("cabi_realloc") void *cabi_realloc(void *old, size_t old_size, size_t align, size_t size) {
    if (old_size > 0 && size <= old_size) return old;
    void *block = allocate(size, align);
    return old_size > 0 ? __builtin_memcpy(block, old, old_size) : block;
}
