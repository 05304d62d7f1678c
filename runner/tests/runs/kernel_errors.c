// Prints the results of calls on a full or failing disk. The argument is `real` or `injected`, and the
// scenario brings about the errors.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define SHOW(name, call)                                                                           \
    do {                                                                                           \
        long result = (call);                                                                      \
        printf("result of %s: %ld\n", name, result < 0 ? -errno : result);                         \
    } while (0)

static char data[16384];

static int stored(const char *name, int length) {
    int file = open(name, O_RDWR | O_CREAT, 0600);
    memset(data, 'a', sizeof data);
    if (write(file, data, length) != length || fsync(file)) _exit(1);
    return file;
}

// The first byte of a file, from the disk if it `is_evicted`.
static int first_byte(int file, int is_evicted) {
    if (is_evicted) posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED);
    return pread(file, data, 1, 0) == 1 ? data[0] : -1;
}

static void fail_sync(int file) {
    SHOW("overwrite", pwrite(file, "b", 1, 0));
    SHOW("sync", fdatasync(file));
    SHOW("second sync", fdatasync(file));
    SHOW("cached read", first_byte(file, 0));
    SHOW("uncached read", first_byte(file, 1));
}

static void fail_msync(int file) {
    char *mapped = mmap(NULL, 4096, PROT_WRITE, MAP_SHARED, file, 0);
    *mapped = 'b';
    SHOW("msync", msync(mapped, 4096, MS_SYNC));
    SHOW("second msync", msync(mapped, 4096, MS_SYNC));
    munmap(mapped, 4096);
    SHOW("cached store", first_byte(file, 0));
    SHOW("uncached store", first_byte(file, 1));
}

static void fail_synchronous_write(int file) {
    SHOW("synchronous write", pwritev2(file, &(struct iovec){"b", 1}, 1, 0, RWF_DSYNC));
    SHOW("cached write", first_byte(file, 0));
    SHOW("uncached write", first_byte(file, 1));
}

static void fail_read(int file) {
    posix_fadvise(file, 8192, 0, POSIX_FADV_DONTNEED);
    lseek(file, 100, SEEK_SET);
    SHOW("read", read(file, data, sizeof data));
    SHOW("second read", read(file, data, sizeof data));
}

static void fill_disk(void) {
    int filler = open("filler", O_WRONLY | O_CREAT, 0600);
    // A sync releases what was reserved for metadata.
    for (int round = 0; round < 3; round++) {
        while (write(filler, data, 4096) > 0) {}
        sync();
    }
}

int main(int count, char **arguments) {
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (chdir("/data")) return 1;
    int synced = stored("synced", 4096), mapped = stored("mapped", 4096), long_file = stored("read", 16384);
    int log = stored("log", 3000), vector = stored("vector", 3000), empty = stored("empty", 0);
    int durable = stored("durable", 4096), reserve = stored("reserve", 16384);
    puts("started");
    usleep(50000);
    fail_sync(synced);
    fail_msync(mapped);
    fail_synchronous_write(durable);
    fail_read(long_file);
    usleep(300000);
    if (strcmp(arguments[count - 1], "real") == 0) fill_disk();
    SHOW("append across pages", write(log, data, 3000));
    SHOW("retry", write(log, data, 1904));
    SHOW("append in a page", write(vector, data, 8));
    SHOW("vector", writev(vector, (struct iovec[]){{data, 1000}, {data, 1000}}, 2));
    SHOW("first write", write(empty, data, 8));
    SHOW("copy", copy_file_range(synced, &(off_t){0}, empty, NULL, 4096, 0));
    SHOW("full overwrite", pwrite(log, data, 4096, 0));
    SHOW("full sync", fsync(log));
    SHOW("create", close(open("new", O_WRONLY | O_CREAT, 0600)));
    SHOW("mkdir", mkdir("directory", 0700));
    SHOW("fallocate", fallocate(empty, 0, 0, 65536));
    SHOW("grow", ftruncate(empty, 65536));
    SHOW("rename", rename("new", "newer"));
    SHOW("remove", unlink("newer"));
    SHOW("free", ftruncate(reserve, 8192) || fsync(reserve));
    SHOW("write to freed space", pwrite(log, data, 8192, 4096));
    SHOW("write beyond it", pwrite(log, data, 8192, 12288));
    puts("finished");
    pause();
}
