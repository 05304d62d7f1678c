/* A target for the debugging commands. Its argument selects what goes wrong. */
#define _GNU_SOURCE
#include <assert.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define APART __attribute__((noipa)) static

__thread long ticket = 5;
volatile long inherited, balance;
int *volatile nowhere;

APART void violate(void) {
    const char *line = "{\"antithesis_assert\":{\"id\":\"sound\",\"message\":\"sound\",\"hit\":true,"
                       "\"must_hit\":true,\"assert_type\":\"always\",\"condition\":false}}\n";
    int output = open(getenv("CHAOSRUN_SDK_LOCAL_OUTPUT"), O_WRONLY);
    assert(write(output, line, strlen(line)) > 0);
}

static volatile long *map(long address, int flags, int file) {
    return mmap((void *)address, 4096, PROT_READ | PROT_WRITE, MAP_FIXED | flags, file, 0);
}

/* Gives the word at 0x10000000 the values 1 to 6, each in another way. */
APART void writes(void) {
    int shared = open("/tmp/shared", O_RDWR | O_CREAT, 0600);
    int disk = open("/data/block", O_RDWR | O_CREAT | O_DIRECT, 0600);
    assert(ftruncate(shared, 4096) == 0);
    volatile long *word = map(0x10000000, MAP_SHARED, shared);
    volatile long *other = map(0x20000000, MAP_PRIVATE | MAP_ANONYMOUS, -1);
    for (long count = 100000; count > 0; count--) *word = count;
    inherited = 1;
    if (fork() == 0) {
        *map(0x30000000, MAP_SHARED, shared) = 2;
        *map(0x10000000, MAP_PRIVATE | MAP_ANONYMOUS, -1) = 99;
        usleep(1000);
        _exit(0);
    }
    /* This copies the page of `inherited`, which the child still shares. */
    balance = 1;
    wait(NULL);
    *other = 3;
    /* One byte, because a longer REP MOVSB can be split into two writes. */
    assert(pwrite(shared, (void *)other, 1, 0) == 1);
    *other = 4;
    assert(pwrite(disk, (void *)other, 4096, 0) == 4096);
    assert(pread(disk, (void *)word, 4096, 0) == 4096);
    __sync_fetch_and_add(word, 1);
    *word = 6;
    word[1] = 99;
    violate();
}

APART void *clerk(void *unused) {
    static const long lanes[4] = {11, 22, 33, 44};
    char text[32];
    ticket = 77;
    snprintf(text, sizeof text, "clerk %d", gettid());
    puts(text);
    usleep(5000);
    balance = strlen(text);
    __asm__ volatile("vmovdqu %0, %%ymm9" : : "m"(lanes));
    violate();
    return unused;
}

APART void *crash(void *unused) {
    usleep(1000);
    *nowhere = 1;
    return unused;
}

APART void recover(void) {
    puts("recovering");
    violate();
}

APART void restart(void) {
    if (mkdir("/data/log", 0750) != 0) recover();
    int file = open("/data/log/wal", O_WRONLY | O_CREAT | O_APPEND, 0640);
    assert(write(file, "durable\xff", 8) == 8);
    balance = symlink("wal", "/data/log/latest");
    sync();
    assert(write(file, "lost", 4) == 4);
}

APART void *deposit(void *unused) {
    usleep(1000);
    long seen = balance;
    for (volatile int work = 0; work < 1000; work++) {}
    balance = seen + 1;
    return unused;
}

APART void busy(void) {
    __asm__ volatile("mov $5000000, %%ecx; 1: dec %%ecx; jnz 1b" : : : "ecx", "cc");
    violate();
}

static void in_threads(void *(*work)(void *), int count) {
    pthread_t threads[2];
    for (int i = 0; i < count; i++) pthread_create(&threads[i], NULL, work, NULL);
    for (int i = 0; i < count; i++) pthread_join(threads[i], NULL);
}

int main(int count, char **words) {
    setlinebuf(stdout);
    puts("started");
    usleep(30000);
    const char *mode = words[count - 1];
    if (!strcmp(mode, "writes")) writes();
    if (!strcmp(mode, "clerk")) in_threads(clerk, 1);
    if (!strcmp(mode, "crash")) in_threads(crash, 1);
    if (!strcmp(mode, "restart")) restart();
    if (!strcmp(mode, "busy")) busy();
    if (!strcmp(mode, "race")) {
        in_threads(deposit, 2);
        if (balance != 2) violate();
    }
    pause();
}
