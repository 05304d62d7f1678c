/* A data race: two tellers withdraw from one account. With the argument "locked", they take a mutex. */
#include <pthread.h>
#include <stdio.h>

enum { BEGINS_WITH = 205, PRICE = 10, SALES = 20 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static volatile long balance;
static volatile long later;
static int locked;

static void *teller(void *taken) {
    for (int sale = 0; sale < SALES; sale++) {
        for (long step = 0; step < 5000; step++) later = step;
        if (locked) pthread_mutex_lock(&lock);
        if (balance >= PRICE) {
            balance -= PRICE;
            *(long *)taken += PRICE;
        }
        if (locked) pthread_mutex_unlock(&lock);
    }
    return NULL;
}

int main(int count, char **arguments) {
    (void)arguments;
    locked = count > 1;
    printf("the bank opens\n");
    for (;;) {
        long taken[2] = {0, 0};
        pthread_t tellers[2];
        balance = BEGINS_WITH;
        for (int i = 0; i < 2; i++) pthread_create(&tellers[i], NULL, teller, &taken[i]);
        for (int i = 0; i < 2; i++) pthread_join(tellers[i], NULL);
        if (taken[0] + taken[1] + balance != BEGINS_WITH) {
            printf("money is missing\n");
            fflush(stdout);
        }
    }
}
