// A store of three files, each of which is empty for a moment whenever it is rewritten.
// With the argument `warn` or `exit`, it also reports a harmless or a fatal problem before any fault.
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int main(int argc, char **argv) {
    const char *names[] = {"/data/journal", "/data/index", "/data/manifest"};
    int files[3];
    for (int i = 0; i < 3; i++) {
        files[i] = open(names[i], O_RDWR);
        if (files[i] < 0) {
            files[i] = open(names[i], O_RDWR | O_CREAT, 0644);
            pwrite(files[i], "x", 1, 0);
        }
        if (lseek(files[i], 0, SEEK_END) == 0) {
            puts("PROBLEM: data was lost");
        }
    }
    puts("started");
    for (int round = 0;; round++) {
        usleep(50000);
        if (round == 1 && argc > 1) {
            puts("PROBLEM: the cache is cold");
            if (strcmp(argv[1], "exit") == 0) {
                return 3;
            }
        }
        for (int i = 0; i < 3; i++) {
            ftruncate(files[i], 0);
            pwrite(files[i], "x", 1, 0);
        }
    }
}
