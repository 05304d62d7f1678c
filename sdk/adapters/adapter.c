/* A key-value adapter: chaosrun crash-test --adapter ./adapter
 *
 * Replace put and get with calls of your own store. A write must be durable when it returns. Add delete, scan,
 * transaction and maintain if it has them. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static char value[4 << 20];

/* The store has one file for each key, in the working directory. Both functions return -1 after an error. */
static int put(const char *key, size_t length) {
    FILE *file = fopen("new", "w");
    int directory = open(".", O_RDONLY);
    int failed = !file || fwrite(value, 1, length, file) < length || fflush(file) || fsync(fileno(file)) ||
                 rename("new", key) || fsync(directory);
    if (file) fclose(file);
    close(directory);
    return -failed;
}

static ssize_t get(const char *key) {
    FILE *file = fopen(key, "r");
    if (!file) return -1;
    size_t length = fread(value, 1, sizeof value, file);
    int failed = ferror(file);
    fclose(file);
    return failed ? -1 : (ssize_t)length;
}

static int digit(char letter) { return (letter & 15) + (letter >> 6) * 9; }

int main(void) {
    char *line = NULL;
    size_t capacity = 0;
    for (puts("supports put get"); !fflush(stdout) && getline(&line, &capacity, stdin) > 0; puts("")) {
        char *id = strtok(line, " "), *operation = strtok(NULL, " \n"), *key = strtok(NULL, " \n");
        ssize_t length = 0;
        if (!strcmp(operation, "put")) {
            for (char *at = strtok(NULL, "\n") + 1; *at; at += 2) value[length++] = digit(at[0]) << 4 | digit(at[1]);
            printf(put(key, length) ? "%s error %m" : "%s ok", id);
        } else if ((length = get(key)) < 0) {
            printf(errno == ENOENT ? "%s ok" : "%s error %m", id);
        } else {
            printf("%s ok x", id);
            for (ssize_t at = 0; at < 2 * length; at++)
                putchar_unlocked("0123456789abcdef"[value[at / 2] >> (at % 2 ? 0 : 4) & 15]);
        }
    }
}
