// Writes and syncs /data/log in each way that Linux offers, and prints the calls that a fault holds.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

static long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

#define TRY(name, call)                                                                             \
    do {                                                                                            \
        long start = now_ms();                                                                      \
        printf("%s: %s\n", name, (call) < 0 ? "failed" : now_ms() - start > 15 ? "hit" : "missed"); \
    } while (0)

int main(void) {
    setvbuf(stdout, NULL, _IOLBF, 0);
    char byte = 1;
    int pipes[2], source = open("/data/source", O_RDWR | O_CREAT, 0600);
    struct open_how how = {.flags = O_RDWR | O_CREAT, .mode = 0600};
    int log = syscall(SYS_openat2, AT_FDCWD, "/data/log", &how, sizeof how);
    if (pipe(pipes) || write(pipes[1], &byte, 1) < 0 || write(source, &byte, 1) < 0 || ftruncate(log, 4096)) {
        return 1;
    }
    char *mapped = mmap(NULL, 4096, PROT_WRITE, MAP_SHARED, log, 0);
    puts("started");
    usleep(50000);
    TRY("copy_file_range", copy_file_range(source, &(off_t){0}, log, NULL, 1, 0));
    TRY("splice", splice(pipes[0], NULL, log, NULL, 1, 0));
    TRY("fsync", fsync(log));
    TRY("msync", msync(mapped, 4096, MS_SYNC));
    TRY("asynchronous msync", msync(mapped, 4096, MS_ASYNC));
    TRY("another file", fsync(source));
    pwritev2(source, &(struct iovec){&byte, 1}, 1, 0, RWF_DSYNC);
    syscall(SYS_io_submit, 0, 0, NULL);
    pause();
}
