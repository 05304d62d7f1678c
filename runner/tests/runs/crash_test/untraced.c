// Writes a file in the working directory without naming its path. The argument is `aio` or `chroot`.
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int main(int count, char **arguments) {
    if (strcmp(arguments[count - 1], "chroot") == 0) {
        return chroot(".") != 0 || write(creat("/file", 0600), "x", 1) != 1;
    }
    aio_context_t context = 0;
    struct iocb request = {.aio_lio_opcode = IOCB_CMD_PWRITE, .aio_buf = (unsigned long)"x", .aio_nbytes = 1};
    struct iocb *requests = &request;
    request.aio_fildes = (unsigned)creat("file", 0600);
    return syscall(SYS_io_setup, 1, &context) != 0 || syscall(SYS_io_submit, context, 1, &requests) != 1;
}
