/* Workloads of the `compare` benchmark: `work NAME`. Each takes a fraction of a second natively. */
#define _GNU_SOURCE
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static uint64_t state = 88172645463325252u;

static uint64_t next(void) {
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    return state;
}

static uint64_t loop(void) {
    uint64_t sum = 0;
    for (uint64_t i = 0; i < 100000000; i++) sum = (sum ^ i) * 31 + (sum >> 7);
    return sum;
}

/* A loop whose state is in registers that the JIT does not pin by default. */
static uint64_t select_sum(void) {
    register uint64_t sum asm("r12") = 0, value asm("r13") = 1;
    for (uint64_t i = 0; i < 100000000; i++) {
        value = value * 5 + i;
        uint64_t other = sum ^ value >> 9;
        asm("cmp %1, %0; cmovb %2, %0" : "+r"(sum), "+r"(value) : "r"(other) : "cc");
        sum += i;
    }
    return sum;
}

/* Pointer chasing through 8 MiB in random order. */
static uint64_t chase(void) {
    enum { COUNT = 1 << 20 };
    static uint64_t way[COUNT];
    for (uint64_t i = 0; i < COUNT; i++) way[i] = i;
    for (uint64_t i = COUNT - 1; i > 0; i--) {
        uint64_t other = next() % i, own = way[i];
        way[i] = way[other];
        way[other] = own;
    }
    uint64_t at = 0;
    for (int i = 0; i < 3000000; i++) at = way[at];
    return at;
}

static uint64_t matrix(void) {
    enum { N = 160 };
    static double a[N][N], b[N][N], c[N][N];
    for (int i = 0; i < N; i++)
        for (int j = 0; j < N; j++) a[i][j] = i + j, b[i][j] = i - j;
    for (int times = 0; times < 10; times++)
        for (int i = 0; i < N; i++)
            for (int k = 0; k < N; k++)
                for (int j = 0; j < N; j++) c[i][j] += a[i][k] * b[k][j];
    return (uint64_t)c[N / 2][N / 3];
}

static uint64_t syscalls(void) {
    uint64_t sum = 0;
    for (int i = 0; i < 1000000; i++) sum += (uint64_t)syscall(SYS_getppid);
    return sum;
}

static uint64_t pipes(void) {
    int there[2], back[2];
    char byte = 1;
    if (pipe(there) || pipe(back)) exit(1);
    pid_t child = fork();
    if (child == 0) {
        close(there[1]);
        while (read(there[0], &byte, 1) == 1 && write(back[1], &byte, 1) == 1) {}
        _exit(0);
    }
    for (int i = 0; i < 50000; i++)
        if (write(there[1], &byte, 1) != 1 || read(back[0], &byte, 1) != 1) exit(1);
    close(there[1]);
    waitpid(child, NULL, 0);
    return 0;
}

static uint64_t faults(void) {
    enum { SIZE = 32 << 20 };
    for (int times = 0; times < 8; times++) {
        char *area = mmap(NULL, SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        for (size_t at = 0; at < SIZE; at += 4096) area[at] = 1;
        munmap(area, SIZE);
    }
    return 0;
}

static uint64_t forks(void) {
    for (int i = 0; i < 1500; i++) {
        pid_t child = fork();
        if (child == 0) _exit(0);
        waitpid(child, NULL, 0);
    }
    return 0;
}

static int compare(const void *a, const void *b) {
    uint64_t one = *(const uint64_t *)a, other = *(const uint64_t *)b;
    return (one > other) - (one < other);
}

static uint64_t sort(void) {
    enum { COUNT = 1000000 };
    static uint64_t all[COUNT];
    for (int i = 0; i < COUNT; i++) all[i] = next();
    qsort(all, COUNT, sizeof *all, compare);
    return all[0];
}

/* Operations on short strings, as in a request handler. */
static uint64_t strings(void) {
    char text[200];
    uint64_t sum = 0;
    for (int i = 0; i < 500000; i++) {
        int length = snprintf(text, sizeof text, "{\"id\":%d,\"name\":\"user-%d\",\"score\":%d}", i, i * 7, i % 100);
        char *copy = strdup(text);
        for (char *at = copy; (at = strchr(at, ':')); at++) sum += (uint64_t)strtol(at + 1, NULL, 10);
        sum += (uint64_t)length + strlen(copy);
        free(copy);
    }
    return sum;
}

int main(int count, char **words) {
    static const struct {
        const char *name;
        uint64_t (*work)(void);
    } all[] = {
        {"loop", loop}, {"chase", chase}, {"matrix", matrix}, {"syscalls", syscalls}, {"pipes", pipes},
        {"faults", faults}, {"forks", forks}, {"sort", sort}, {"strings", strings}, {"select", select_sum},
    };
    for (size_t i = 0; count == 2 && i < sizeof all / sizeof *all; i++) {
        if (strcmp(words[1], all[i].name) == 0) {
            /* Use the result, so that the compiler cannot remove the workload. */
            volatile uint64_t result = all[i].work();
            (void)result;
            return 0;
        }
    }
    fprintf(stderr, "usage: work NAME\n");
    return 2;
}
