/* chaosrun's header-only SDK for C99 and C++: assertions, events, histories and random numbers.
 *
 *     chaosrun_setup_complete(NULL);
 *     CHAOSRUN_ALWAYS(balance >= 0, "no account is overdrawn", NULL);
 *
 * It is a subset of chaosrun.h that needs no library. `json` arguments are JSON text, or NULL. Outside
 * chaosrun, messages are discarded and random numbers come from rand().
 *
 * SPDX-License-Identifier: Apache-2.0 OR MIT
 */
#ifndef CHAOSRUN_LITE_H
#define CHAOSRUN_LITE_H

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum chaosrun_op { CHAOSRUN_INVOKE, CHAOSRUN_OK, CHAOSRUN_FAIL, CHAOSRUN_INFO };

/* The header of a call block. The payload follows it. */
struct chaosrun_call_ {
    uint32_t magic;
    uint16_t op, version;
    uint32_t status, length;
    uint64_t reply;
};

/* A field of a message: a string or, if `text` is NULL, a number. */
struct chaosrun_field_ {
    const char *text;
    uint64_t number;
};

static inline bool chaosrun_detected_(void) {
    static int cached;
    int state = __atomic_load_n(&cached, __ATOMIC_RELAXED);
    if (!state) {
        state = access("/run/chaosrun/sdk", F_OK) == 0 ? 1 : -1;
        __atomic_store_n(&cached, state, __ATOMIC_RELAXED);
    }
    return state > 0;
}

static inline uint64_t chaosrun_hypercall_(struct chaosrun_call_ *call, uint16_t op, size_t length) {
    struct chaosrun_call_ header = {0x314b5243, op, 1, 0, (uint32_t)length, 0};
    volatile char *bytes = (volatile char *)call;
    *call = header;
    for (int attempt = 0; attempt < 8 && !call->status; attempt++) {
        /* The host leaves the status at 0 if a page of the block is not mapped. */
        for (size_t at = 0; attempt > 0 && at < sizeof header + length; at++) bytes[at] = bytes[at];
#ifdef __x86_64__
        __asm__ __volatile__("outl %%eax, %%dx" : : "a"(0), "d"(0x150), "D"(call) : "memory");
#endif
    }
    return call->reply;
}

static inline unsigned char *chaosrun_varint_(unsigned char *out, uint64_t number) {
    for (; number >= 128; number >>= 7) *out++ = (unsigned char)(number | 128);
    *out++ = (unsigned char)number;
    return out;
}

static inline void chaosrun_send_(const struct chaosrun_field_ *fields, size_t count) {
    if (!chaosrun_detected_()) return;
    size_t size = sizeof(struct chaosrun_call_) + 10;
    for (size_t i = 0; i < count; i++) size += 10 + (fields[i].text ? strlen(fields[i].text) : 0);
    struct chaosrun_call_ empty, *call = (struct chaosrun_call_ *)malloc(size);
    if (!call) {
        /* An empty message is malformed, so the host knows that evidence was lost. */
        chaosrun_hypercall_(&empty, 2, 0);
        return;
    }
    unsigned char *start = (unsigned char *)(call + 1), *out = chaosrun_varint_(start, (uint64_t)getpid());
    for (size_t i = 0; i < count; i++) {
        const char *text = fields[i].text;
        out = chaosrun_varint_(out, text ? strlen(text) : fields[i].number);
        while (text && *text) *out++ = (unsigned char)*text++;
    }
    chaosrun_hypercall_(call, 2, (size_t)(out - start));
    free(call);
}

#define CHAOSRUN_SEND_(...)                                                                            \
    do {                                                                                               \
        const struct chaosrun_field_ fields_[] = {__VA_ARGS__};                                        \
        chaosrun_send_(fields_, sizeof fields_ / sizeof *fields_);                                     \
    } while (0)

/* Reports that the program is ready to be tested. */
static inline void chaosrun_setup_complete(const char *json) {
    CHAOSRUN_SEND_({NULL, 2}, {json ? json : "null", 0});
}

/* Sends an event that can trigger faults. */
static inline void chaosrun_send_event(const char *name, const char *json) {
    CHAOSRUN_SEND_({NULL, 3}, {name, 0}, {json ? json : "null", 0});
}

/* Publishes a value for properties such as `progress` and `monotonic`. */
static inline void chaosrun_publish_int(const char *key, int64_t value) {
    CHAOSRUN_SEND_({NULL, 4}, {key, 0}, {NULL, 0}, {NULL, (uint64_t)value << 1 ^ (uint64_t)(value >> 63)});
}

/* Records the invocation or the completion of an operation. `key` may be NULL. */
static inline void chaosrun_history(const char *history, uint64_t process, enum chaosrun_op op, const char *f,
                                    const char *key, const char *json) {
    const char *value = json ? json : "null";
    const struct chaosrun_field_ fields[] = {
        {NULL, 5}, {history, 0}, {NULL, process}, {NULL, (uint64_t)op}, {f, 0},
        {NULL, key != NULL}, {key ? key : value, 0}, {value, 0},
    };
    chaosrun_send_(fields, key ? 8 : 7);
}

/* A random number that the seed decides and a search can vary. */
static inline uint64_t chaosrun_random_u64(void) {
    struct chaosrun_call_ call;
    if (chaosrun_detected_()) return chaosrun_hypercall_(&call, 3, 0);
    return (uint64_t)rand() << 42 ^ (uint64_t)rand() << 21 ^ (uint64_t)rand();
}

/* A random number below `end`, or 0 if `end` is 0. */
static inline uint64_t chaosrun_random_below(uint64_t end) {
    return end ? chaosrun_random_u64() % end : 0;
}

static inline void chaosrun_assert_(unsigned kind, bool condition, const char *message, const char *json,
                                    const char *file, const char *function, unsigned line) {
    CHAOSRUN_SEND_({NULL, 1}, {NULL, kind}, {message, 0}, {file, 0}, {function, 0}, {NULL, line}, {NULL, 0},
                   {NULL, condition}, {json ? json : "null", 0});
}

/* Each site sends its first success and its first 8 failures, so `message` must be a string literal. */
#define CHAOSRUN_SITE_(kind, condition, message, json)                                                 \
    do {                                                                                               \
        static int sent_[2];                                                                           \
        const bool holds_ = (condition) ? true : false;                                                \
        if (__atomic_load_n(&sent_[holds_], __ATOMIC_RELAXED) < (holds_ ? 1 : 8)) {                    \
            __atomic_fetch_add(&sent_[holds_], 1, __ATOMIC_RELAXED);                                   \
            chaosrun_assert_(kind, holds_, "" message, json, __FILE__, __func__, __LINE__);            \
        }                                                                                              \
    } while (0)

/* The condition is true every time. */
#define CHAOSRUN_ALWAYS(condition, message, json) CHAOSRUN_SITE_(0, condition, message, json)
/* The condition is true at least once. */
#define CHAOSRUN_SOMETIMES(condition, message, json) CHAOSRUN_SITE_(2, condition, message, json)
/* This line ran, for the scenario's `reachable` property. */
#define CHAOSRUN_REACHABLE(message, json) CHAOSRUN_SITE_(3, true, message, json)
/* This line never runs. */
#define CHAOSRUN_UNREACHABLE(message, json) CHAOSRUN_SITE_(4, false, message, json)

#endif
