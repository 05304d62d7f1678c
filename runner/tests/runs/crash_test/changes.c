// Small updates of the file `state`, which starts as three pages of `a`: changes WAY [safely]
// Each makes one mistake, unless it has the second argument.
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { SIZE = 3 * 4096, LARGE = 1 << 18 };
static char data[SIZE];
static int is_safe;

static int replace(int length) {
    int file = open("new", O_WRONLY | O_CREAT | O_TRUNC, 0755);
    return write(file, data, length) != length || fsync(file) || rename("new", "state");
}

static int change_mode(int state) {
    int file = open("new", O_WRONLY | O_CREAT, is_safe ? 0755 : 0644);
    return pread(state, data, SIZE, 0) < 0 || write(file, data, SIZE) < 0 || rename("new", "state") ||
           chmod("state", 0755);
}

// Two stores follow a large copy, with no call in between.
static int store(int state) {
    int log = open("log", O_RDWR | O_CREAT, 0600);
    if (ftruncate(log, LARGE)) return 1;
    volatile char *large = mmap(NULL, LARGE, PROT_WRITE, MAP_SHARED | MAP_POPULATE, log, 0);
    volatile char *mapped = mmap(NULL, SIZE, PROT_WRITE, MAP_SHARED, state, 0);
    mapped[9] = 'a';
    for (int at = 0; at < LARGE; at += 8) large[at] = 1;
    mapped[is_safe ? 9 : 0] = 'b';
    mapped[is_safe ? 10 : SIZE - 1] = 'b';
    return 0;
}

static int overwrite(int state) {
    memset(data, 'b', SIZE);
    return is_safe ? replace(SIZE) : write(state, data, SIZE) != SIZE;
}

static int copy(int state) {
    int length = read(state, data, SIZE);
    return length < (is_safe ? SIZE : 0) || replace(length);
}

static int open_or_create(int state) {
    if (state < 0) return is_safe && errno != ENOENT ? 1 : replace(0);
    return write(state, "a", 1) != 1;
}

// Retries a short write, but leaves the part of a record in the file if that fails.
static int append(int state) {
    memset(data, 'a', SIZE);
    for (int done = 0, count; done < SIZE; done += count) {
        count = pwrite(state, data + done, SIZE - done, SIZE + done);
        if (count < 0) return is_safe && ftruncate(state, SIZE);
    }
    return 0;
}

static int exchange(int state) {
    return close(state) || close(open("other", O_WRONLY | O_CREAT, 0755)) ||
           renameat2(AT_FDCWD, "state", AT_FDCWD, "other", RENAME_EXCHANGE) || rename("other", "state");
}

static int punch(int state) {
    memset(data, 'a', SIZE);
    return futimens(state, NULL) || fsetxattr(state, "user.a", "b", 1, 0) || fchown(state, 1, 1) ||
           fallocate(state, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0, 4096) || write(state, data, 1) != 1;
}

static int remove_pages(int state) {
    int flags = 0;
    char *mapped = mmap(NULL, SIZE, PROT_WRITE, MAP_SHARED, state, 0);
    return ioctl(state, FS_IOC_GETFLAGS, &flags) || ioctl(state, FS_IOC_SETFLAGS, &flags) ||
           madvise(mapped, 4096, MADV_REMOVE) || write(state, "a", 1) != 1;
}

// Takes the directory for empty if it cannot be read.
static int list(int state) {
    DIR *directory = opendir(".");
    if (!directory || state < 0) return 1;
    return readdir(directory) ? write(state, "a", 1) != 1 : is_safe ? 1 : replace(0);
}

// The kernel is the first to read the page with the path.
static int remove_by_untouched_path(int state) {
    int names = open("names", O_RDWR | O_CREAT, 0600);
    if (write(names, "state", 6) != 6) return 1;
    return close(state) || unlink(mmap(NULL, 6, PROT_READ, MAP_PRIVATE, names, 0)) || !unlink((char *)1) ||
           replace(SIZE);
}

static int overwrite_directly(int state) {
    char *aligned = mmap(NULL, SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    return fcntl(state, F_SETFL, O_DIRECT) || write(state, memset(aligned, 'b', SIZE), SIZE) != SIZE;
}

// The kernel stores to the mapping, so no instruction of the program does.
static int read_into_mapping(int state) {
    char *mapped = mmap(NULL, SIZE, PROT_WRITE, MAP_SHARED, state, 0);
    return close(open("other", O_WRONLY | O_CREAT, 0600)) || read(open("/dev/zero", O_RDONLY), mapped + 9, 1) != 1;
}

static int check(int state) {
    struct stat status;
    if (state < 0 || fstat(state, &status)) return puts("it does not open");
    if (!(status.st_mode & S_IXUSR)) return puts("it is not executable");
    if (status.st_size == 0 || status.st_size % SIZE) return puts("it has a wrong size");
    if (read(state, data, SIZE) != SIZE || data[0] != data[SIZE - 1]) return puts("it is mixed");
    return 0;
}

int main(int count, char **arguments) {
    const struct {
        const char *name;
        int (*function)(int);
    } ways[] = {
        {"mode", change_mode},    {"store", store},   {"overwrite", overwrite},    {"copy", copy},
        {"open", open_or_create}, {"append", append}, {"exchange", exchange}, {"punch", punch},
        {"remove", remove_pages}, {"list", list},
        {"untouched", remove_by_untouched_path}, {"direct", overwrite_directly},
        {"kernel", read_into_mapping}, {"check", check},
    };
    is_safe = count > 2;
    for (unsigned index = 0; index < sizeof ways / sizeof *ways; index++) {
        if (strcmp(arguments[1], ways[index].name) == 0) return ways[index].function(open("state", O_RDWR)) != 0;
    }
    memset(data, 'a', SIZE);
    return replace(SIZE);
}
