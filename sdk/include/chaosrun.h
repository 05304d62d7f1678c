/* The chaosrun SDK for C and C++: assertions, events, controlled randomness and operation histories.
 *
 * Link with the static library of the crate chaosrun-sdk-c:
 *
 *     cargo build --profile chaosrun -p chaosrun-sdk-c
 *     cc program.c -Isdk/include target/chaosrun/libchaosrun_sdk_c.a -lpthread -ldl -lm
 *
 * In a chaosrun VM, messages go to the host. Elsewhere they are appended as JSON lines to the file that
 * the environment variable CHAOSRUN_SDK_LOCAL_OUTPUT names, or discarded if it is not set. If
 * CHAOSRUN_DISABLED is defined, the macros do nothing, and only direct function calls need the library.
 *
 * Strings are NUL-terminated UTF-8. A parameter named `json` holds one JSON value, and NULL means null.
 * All functions are thread-safe.
 */
#ifndef CHAOSRUN_H
#define CHAOSRUN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/* Initializes the SDK. Returns 2 in a chaosrun VM, 1 if messages go to a file, and 0 otherwise. */
int chaosrun_init(void);

/* Signals that the program is ready to be tested. */
void chaosrun_setup_complete(const char *json);
/* Sends a named event that scenarios and reports can refer to. */
void chaosrun_send_event(const char *name, const char *json);

/* Random numbers that chaosrun controls: any 64-bit value, a value below `end` (0 if `end` is 0),
 * the next value of an independent named stream, or bytes. */
uint64_t chaosrun_random_u64(void);
uint64_t chaosrun_random_below(uint64_t end);
uint64_t chaosrun_random_named(const char *stream);
void chaosrun_random_fill(void *buffer, size_t length);

/* Publish a value that the host's checkers track, as in `monotonic "term"`. */
void chaosrun_publish_int(const char *key, int64_t value);
void chaosrun_publish_uint(const char *key, uint64_t value);
void chaosrun_publish_text(const char *key, const char *value);

/* Records the invocation or completion of an operation in a history. `key` may be NULL. */
enum chaosrun_op {
    CHAOSRUN_INVOKE = 0, /* the operation starts; `json` is its argument */
    CHAOSRUN_OK = 1,     /* it took effect; `json` is its result */
    CHAOSRUN_FAIL = 2,   /* it did not take effect, and never will */
    CHAOSRUN_INFO = 3    /* its outcome is unknown */
};
void chaosrun_history(const char *history, uint64_t process, enum chaosrun_op op, const char *f,
                      const char *key, const char *json);

/* Internals for the macros at the end of this file. Do not use them directly. */
struct chaosrun_site {
    const char *message;
    const char *file;
    const char *function;
    uint32_t line;
    uint32_t kind;
    uint32_t held;
    uint32_t failures;
};
void chaosrun_register_sites(struct chaosrun_site *const *begin, struct chaosrun_site *const *end);
void chaosrun_assert(struct chaosrun_site *site, bool condition, const char *json);

struct chaosrun_point {
    const char *name;
    uint32_t state;
    uint32_t taken;
};
bool chaosrun_point_taken(struct chaosrun_point *point, uint64_t numerator, uint64_t denominator);

#ifdef __cplusplus
}
#endif

#ifndef CHAOSRUN_DISABLED

/* Each site stores its address in a section, whose bounds the linker defines as these symbols. */
extern struct chaosrun_site *const __start_chaosrun_sites[]
    __attribute__((weak, visibility("hidden")));
extern struct chaosrun_site *const __stop_chaosrun_sites[]
    __attribute__((weak, visibility("hidden")));

__attribute__((constructor)) static void chaosrun_register_all_sites(void) {
    /* Both are null if the program has no sites. */
    chaosrun_register_sites(__start_chaosrun_sites, __stop_chaosrun_sites);
}

#define CHAOSRUN_SITE_(number, condition_, message_, json_)                                            \
    do {                                                                                               \
        static struct chaosrun_site chaosrun_site_ = {message_, __FILE__, "", __LINE__, number, 0, 0}; \
        static struct chaosrun_site *const chaosrun_site_address_                                      \
            __attribute__((section("chaosrun_sites"), used)) = &chaosrun_site_;                        \
        (void)chaosrun_site_address_;                                                                  \
        bool chaosrun_holds_ = (condition_);                                                           \
        if (!chaosrun_holds_ || !__atomic_load_n(&chaosrun_site_.held, __ATOMIC_RELAXED)) {            \
            chaosrun_assert(&chaosrun_site_, chaosrun_holds_, json_);                                  \
        }                                                                                              \
    } while (0)

#define CHAOSRUN_BUGGIFY_(name_, numerator_, denominator_)                                             \
    (__extension__({                                                                                   \
        static struct chaosrun_point chaosrun_point_ = {name_, 0, 0};                                  \
        chaosrun_point_taken(&chaosrun_point_, numerator_, denominator_);                              \
    }))

#else

#define CHAOSRUN_SITE_(number, condition_, message_, json_)                                            \
    do {                                                                                               \
        if (0) {                                                                                       \
            (void)(condition_);                                                                        \
            (void)(json_);                                                                             \
        }                                                                                              \
    } while (0)

#define CHAOSRUN_BUGGIFY_(name_, numerator_, denominator_) (false)

#endif

/* Asserts that this site is reached, and that the condition holds every time. `message` is a string
 * literal that names the property. `json` is evaluated only on the first success and on failures. */
#define CHAOSRUN_ALWAYS(condition, message, json) CHAOSRUN_SITE_(0, condition, message, json)
/* Asserts that the condition holds every time this site is reached, which may be never. */
#define CHAOSRUN_ALWAYS_OR_UNREACHABLE(condition, message, json)                                       \
    CHAOSRUN_SITE_(1, condition, message, json)
/* Asserts that the condition holds at least once. */
#define CHAOSRUN_SOMETIMES(condition, message, json) CHAOSRUN_SITE_(2, condition, message, json)
/* Asserts that this site is reached at least once. */
#define CHAOSRUN_REACHABLE(message, json) CHAOSRUN_SITE_(3, true, message, json)
/* Asserts that this site is never reached. */
#define CHAOSRUN_UNREACHABLE(message, json) CHAOSRUN_SITE_(4, false, message, json)
/* Whether to do something rare but legal. An enabled point returns true with the given probability. */
#define CHAOSRUN_BUGGIFY(name, numerator, denominator) CHAOSRUN_BUGGIFY_(name, numerator, denominator)

#endif
