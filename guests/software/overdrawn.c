/* A debugging target: a thread corrupts one of four accounts, and the program notices only later. */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

struct account { long id; long balance; };
static struct account accounts[4];

static void spoil(int which) {
    accounts[which].balance = -1;
}

static void *teller(void *unused) {
    for (int i = 0; i < 50; i++) {
        usleep(1000);
        accounts[i % 4].balance += 10;
        if (i == 48) spoil(2);
    }
    return unused;
}

/* Never called by the program; debugger tests call it. */
__attribute__((used)) static long pay(int which, long amount) {
    printf("%ld for account %d\n", amount, which);
    return accounts[which].balance += amount;
}

static void audit(void) {
    for (int i = 0; i < 4; i++) {
        if (accounts[i].balance < 0) {
            printf("account %d is overdrawn\n", i);
            fflush(stdout);
            abort();
        }
    }
}

int main(void) {
    printf("the bank opens\n");
    fflush(stdout);
    pthread_t thread;
    pthread_create(&thread, NULL, teller, NULL);
    pthread_join(thread, NULL);
    audit();
    return 0;
}
