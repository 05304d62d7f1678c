// Writes a file without a name, and links it without a sync.
#define _GNU_SOURCE
#include <fcntl.h>
#include <unistd.h>

int main(void) {
    int file = dup2(open(".", O_TMPFILE | O_WRONLY, 0600), 9);
    return write(file, "x", 1) != 1 ||
           linkat(AT_FDCWD, "/proc/self/fd/9", AT_FDCWD, "file", AT_SYMLINK_FOLLOW);
}
