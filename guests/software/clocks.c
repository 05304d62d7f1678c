// An init that prints its clocks around a sleep and powers off. With the argument `spin`, it never does.
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/reboot.h>
#include <termios.h>
#include <time.h>
#include <unistd.h>
#include <x86intrin.h>

static void print_clocks(int signal) {
    (void)signal;
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    printf("clocks: %lld %llu\n", now.tv_sec * 1000000000LL + now.tv_nsec, __rdtsc());
}

int main(int count, char **arguments) {
    if (count > 1 && strcmp(arguments[1], "spin") == 0) {
        for (;;) {
        }
    }
    // Returning from a signal handler restores the vector registers, which needs a correct XCR0.
    signal(SIGUSR1, print_clocks);
    raise(SIGUSR1);
    sleep(10);
    raise(SIGUSR1);
    tcdrain(STDOUT_FILENO);
    return reboot(RB_POWER_OFF);
}
