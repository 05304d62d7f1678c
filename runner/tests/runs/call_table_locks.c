// Releases and takes a lock in a loop, with `flock` if the argument says so, and otherwise with `fcntl`.
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

int main(int count, char **arguments) {
    int file = creat("/data/lock", 0600), uses_flock = strcmp(arguments[count - 1], "flock") == 0;
    setbuf(stdout, NULL);
    puts("started");
    for (;;) {
        usleep(100000);
        if (uses_flock ? flock(file, LOCK_UN) : lockf(file, F_ULOCK, 0)) {
            puts("cannot unlock");
        }
        if (uses_flock ? flock(file, LOCK_EX) : lockf(file, F_LOCK, 0)) {
            puts("cannot lock");
        }
    }
}
