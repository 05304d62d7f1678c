/* Double-checked locking that sets its flag before its value. The program does not use the SDK. */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

enum { THREADS = 3, ANSWER = 42 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static volatile int made, value;

static void *use(void *unused) {
    /* Burn CPU time, so that threads rarely overlap at the racy step. */
    for (volatile int i = 0; i < 200; i++) {}
    if (!made) {
        pthread_mutex_lock(&lock);
        if (!made) {
            /* The bug: these two stores are in the wrong order. */
            made = 1;
            value = ANSWER;
        }
        pthread_mutex_unlock(&lock);
    }
    if (value != ANSWER) fputs("wrong: it is used before it is made\n", stderr);
    return unused;
}

int main(void) {
    fputs("begins\n", stderr);
    for (;;) {
        pthread_t threads[THREADS];
        made = value = 0;
        for (int i = 0; i < THREADS; i++)
            if (pthread_create(&threads[i], NULL, use, NULL)) abort();
        for (int i = 0; i < THREADS; i++) pthread_join(threads[i], NULL);
    }
}
