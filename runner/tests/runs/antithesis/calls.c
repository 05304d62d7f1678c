// Makes the calls that Antithesis's SDKs make. Usage: calls MODE [ARGUMENT]
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define SETUP "{\"antithesis_setup\":{\"status\":\"complete\",\"details\":null}}"
#define REQUIRE(condition) ((condition) ? (void)0 : (perror(#condition), abort()))
#define LOAD(name) REQUIRE(name = dlsym(library, #name))

static void (*fuzz_json_data)(const char *, size_t), (*fuzz_flush)(void);
static uint64_t (*fuzz_get_random)(void);
static void *library;
static const char *argument;
static char node[64];

static bool is(const char *word) { return !strcmp(argument, word); }

static void emit(const char *text) {
    errno = EDOM;
    fuzz_json_data(text, strlen(text));
    fuzz_flush();
    REQUIRE(errno == EDOM);
}

// An assertion called "NODE MESSAGE", which is violated if the argument is "bad".
static char *always(const char *message, int padding) {
    char *text;
    REQUIRE(asprintf(&text,
                     "{\"antithesis_assert\":{\"details\":\"%*s\",\"hit\":true,\"must_hit\":true,"
                     "\"assert_type\":\"always\",\"message\":\"%s %s\",\"condition\":%s}}",
                     padding, "", node, message, is("bad") ? "false" : "true") > 0);
    return text;
}

static void draw(void) {
    char text[64];
    sprintf(text, "{\"drawn\":%lu}", fuzz_get_random());
    emit(text);
}

static void *send_large(void *message) {
    emit(always(message, 200000));
    draw();
    return NULL;
}

static void on_signal(int number __attribute__((unused))) { emit(always("signal", 0)); }

static void wait_for_children(void) {
    for (int status; wait(&status) > 0;) REQUIRE(status == 0);
}

static void use_library(void) {
    if (!fork()) {
        for (int fd = 3; fd < 64; fd++) close(fd);
        send_large("child");
        _exit(0);
    }
    pthread_t thread;
    REQUIRE(!pthread_create(&thread, NULL, send_large, "thread"));
    send_large("parent");
    pthread_join(thread, NULL);
    signal(SIGUSR1, on_signal);
    raise(SIGUSR1);
    wait_for_children();
}

// Three users write at once, each as one SDK does without the library.
static void use_file(void) {
    const char *path = getenv("ANTITHESIS_SDK_LOCAL_OUTPUT"), *languages[] = {"go", "cpp", "java"};
    for (int i = 0; i < 3; i++) {
        if (fork()) continue;
        REQUIRE(!setuid(1000 + i));
        FILE *file = i ? fopen(path, i == 1 ? "w" : "a") : fdopen(open(path, O_RDWR | O_CREAT, 0644), "r+");
        REQUIRE(file);
        if ((i == 0 && ftruncate(fileno(file), 0)) || (i == 1 && fchmod(fileno(file), 0644))) {
            printf("[* antithesis-sdk-%s *] Failed to prepare %s\n", languages[i], path);
            exit(0);
        }
        for (int line = 0; line < 20; line++) {
            fprintf(file, "%s\n{\"line\":%d}\n", always(languages[i], 0), line);
            REQUIRE(!fflush(file));
            usleep(1000);
        }
        exit(0);
    }
    wait_for_children();
}

// Reaches 1 + 2 + 4 + 8 edges through the four entry points, starting at `first`.
static void cover(int first) {
    size_t (*init_coverage_module)(size_t, const char *);
    bool (*notify_coverage)(size_t);
    uint64_t (*notify_coverage_v2)(size_t, uint64_t), *(*coverage_lease_generation_addr)(void);
    uint64_t (*instrumentation_request_abi_version)(uint64_t), (*instrumentation_max_abi_version)(void);
    void (*__sanitizer_cov_trace_pc_guard_init)(uint32_t *, uint32_t *);
    void (*__sanitizer_cov_trace_pc_guard)(uint32_t *);
    void (*__sanitizer_cov_trace_pc_guard_internal)(uint32_t *, uint64_t);
    LOAD(init_coverage_module), LOAD(notify_coverage), LOAD(notify_coverage_v2);
    LOAD(coverage_lease_generation_addr), LOAD(instrumentation_request_abi_version);
    LOAD(instrumentation_max_abi_version), LOAD(__sanitizer_cov_trace_pc_guard_init);
    LOAD(__sanitizer_cov_trace_pc_guard), LOAD(__sanitizer_cov_trace_pc_guard_internal);
    REQUIRE(instrumentation_request_abi_version(2) == 2 && instrumentation_max_abi_version() == 2);

    static uint32_t guards[40];
    __sanitizer_cov_trace_pc_guard_init(guards, guards + 40);
    REQUIRE(notify_coverage(init_coverage_module(40, "go.sym.tsv") + first));
    for (int i = 0; i < 2; i++) {
        uint64_t lease = notify_coverage_v2(init_coverage_module(40, "java.sym.tsv") + first + i, 0);
        REQUIRE(lease >> 40 == *coverage_lease_generation_addr());
    }
    for (int i = 0; i < 4; i++) __sanitizer_cov_trace_pc_guard(&guards[first + i]);
    for (int i = 4; i < 12; i++) __sanitizer_cov_trace_pc_guard_internal(&guards[first + i], 0);
}

// A random walk that drifts down, so that chance alone does not reach the top.
static void climb(void) {
    for (long height = 0, mark = 0; height < 11000; usleep(20000)) {
        height += (long)(fuzz_get_random() % 3000) - 2000;
        // The SDKs send only new extremes.
        if (is("up") ? height <= mark : height >= mark) continue;
        mark = height;
        char text[256];
        sprintf(text,
                "{\"antithesis_guidance\":{\"guidance_type\":\"numeric\",\"message\":\"low\",\"hit\":true,"
                "\"maximize\":%s,\"guidance_data\":{\"left\":%f,\"right\":1.1}}}",
                is("up") ? "true" : "false", height / 1e4);
        emit(text);
    }
    fputs("the top\n", stderr);
}

int main(int count, char **words) {
    const char *mode = words[1];
    argument = words[count - 1];
    gethostname(node, sizeof node);
    REQUIRE(library = dlopen("/usr/lib/libvoidstar.so", RTLD_NOW));
    LOAD(fuzz_json_data), LOAD(fuzz_flush), LOAD(fuzz_get_random);
    cover(0);
    emit(SETUP);
    usleep(100000);
    if (!strcmp(mode, "library")) use_library();
    if (!strcmp(mode, "file")) use_file();
    if (!strcmp(mode, "cover")) cover(20);
    if (!strcmp(mode, "climb")) climb();
    if (!strcmp(mode, "no-descriptors")) {
        REQUIRE(!setrlimit(RLIMIT_NOFILE, &(struct rlimit){0, 0}));
        emit(always("unheard", 0));
    }
    pause();
}
