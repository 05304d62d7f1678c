// Creates a file, and submits one io_uring request for it. The argument is `write` or `poll`.
#include <fcntl.h>
#include <linux/io_uring.h>
#include <poll.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef FLAGS
#define FLAGS 0
#endif

int main(int count, char **arguments) {
    struct io_uring_params parameters = {.flags = FLAGS};
    int ring = (int)syscall(SYS_io_uring_setup, 1, &parameters), access = PROT_READ | PROT_WRITE;
    unsigned *queue = mmap(0, 4096, access, MAP_SHARED, ring, IORING_OFF_SQ_RING);
    struct io_uring_sqe *entry = mmap(0, sizeof *entry, access, MAP_SHARED, ring, IORING_OFF_SQES);
    entry->fd = creat("file", 0600);
    if (strcmp(arguments[count - 1], "write") == 0) {
        entry->opcode = IORING_OP_WRITE;
        entry->addr = (unsigned long)"x";
        entry->len = 1;
    } else {
        entry->opcode = IORING_OP_POLL_ADD;
        entry->poll_events = POLLOUT;
    }
    queue[parameters.sq_off.tail / sizeof *queue] = 1;
    if (FLAGS & IORING_SETUP_SQPOLL) {
        return usleep(1000);
    }
    return syscall(SYS_io_uring_enter, ring, 1, 1, IORING_ENTER_GETEVENTS, 0, 0) != 1;
}
