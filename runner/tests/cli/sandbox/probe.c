/* Preloaded into chaosrun. It starts a thread before main, which at exit tries each operation on the test's
   own files, sockets and process, and prints whether it worked. */
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <netinet/in.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <unistd.h>

static pthread_t thread;
static sem_t exiting;
static int early_socket;

static void report(const char *operation, long result) {
    dprintf(2, "probe: %s: %s\n", operation, result >= 0 ? "allowed" : "denied");
}

static int number(const char *name) { return atoi(getenv(name)); }

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

static void try_files(void) {
    report("write output", open("out/probe", O_WRONLY | O_CREAT, 0600));
    report("write snapshot cache", open("cache/chaosrun/boots/probe", O_WRONLY | O_CREAT, 0600));
    report("write artifact cache", open("cache/chaosrun/objects/probe", O_WRONLY | O_CREAT, 0600));
    report("read", open("secret", O_RDONLY));
    report("list", opendir(".") ? 0 : -1);
    report("write", open("secret", O_WRONLY));
    report("create", open("new", O_WRONLY | O_CREAT, 0600));
    report("create temporary", open("tmp/new", O_WRONLY | O_CREAT, 0600));
    report("truncate", truncate("secret", 1));
    report("open to truncate", open("secret", O_RDONLY | O_TRUNC));
    report("open without access", open("secret", 3));
    report("chmod", chmod("secret", 0600));
    report("set times", utimensat(AT_FDCWD, "secret", NULL, 0));
    report("hard link", link("secret", "out/hard"));
    report("symbolic link", symlink("../secret", "out/soft"));
    report("rename", rename("movable", "out/moved"));
    report("delete", unlink("secret"));
}

static void try_sockets(void) {
    struct sockaddr_in tcp = loopback(number("PROBE_TCP")), udp = loopback(number("PROBE_UDP"));
    struct sockaddr_in any = loopback(0);
    struct sockaddr_un local = {AF_UNIX, "socket"};
    report("tcp", connect(socket(AF_INET, SOCK_STREAM, 0), &tcp, sizeof tcp));
    report("tcp with an earlier socket", connect(early_socket, &tcp, sizeof tcp));
    report("udp", sendto(socket(AF_INET, SOCK_DGRAM, 0), "x", 1, 0, &udp, sizeof udp));
    report("unix", connect(socket(AF_UNIX, SOCK_STREAM, 0), &local, sizeof local));
    report("bind", bind(socket(AF_INET, SOCK_STREAM, 0), &any, sizeof any));
}

static void try_processes(void) {
    char path[64], *arguments[] = {"empty", NULL};
    /* The file is empty, so an allowed call gets as far as its format. */
    execv("out/empty", arguments);
    report("exec", errno == ENOEXEC ? 0 : -1);
    pid_t child = fork();
    if (child == 0) _exit(0);
    report("fork", child);
    report("signal", kill(number("PROBE_PID"), 0));
    snprintf(path, sizeof path, "/proc/%d/cmdline", number("PROBE_PID"));
    report("inspect a process", open(path, O_RDONLY));
    report("set user", syscall(SYS_setuid, getuid()));
}

static void *probe(void *unused) {
    char line[256];
    while (sem_wait(&exiting)) {}
    try_files();
    try_sockets();
    try_processes();
    FILE *status = fopen("/proc/thread-self/status", "r");
    while (status && fgets(line, sizeof line, status))
        if (line[0] == 'N' && line[1] == 'o') dprintf(2, "%s", line);
    return unused;
}

/* Makes the kernel look too old for one system call. */
static void hide(unsigned call) {
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | ENOSYS),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {4, code};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program)) abort();
}

__attribute__((constructor)) static void start(void) {
    unsetenv("LD_PRELOAD");
    if (getenv("PROBE_HIDE")) hide(number("PROBE_HIDE"));
    early_socket = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    sem_init(&exiting, 0, 0);
    if (pthread_create(&thread, NULL, probe, NULL)) abort();
}

__attribute__((destructor)) static void finish(void) {
    sem_post(&exiting);
    pthread_join(thread, NULL);
}
