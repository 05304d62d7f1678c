// Registers over HTTP, with a write-ahead log. With the argument `early`, it replies before it syncs.
#include <arpa/inet.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

enum { KEYS = 4096 };

struct record {
    long key, value, check, padding;
};

static long values[KEYS];

static long check_of(const struct record *record) { return (record->key * 31 + record->value) ^ 0x5a5a5a5a; }

static int recover(void) {
    int log = open("/data/log", O_RDWR | O_CREAT, 0644);
    struct record record;
    off_t end = 0;
    while (read(log, &record, sizeof record) == sizeof record && record.check == check_of(&record)) {
        values[record.key] = record.value;
        end += sizeof record;
    }
    if (ftruncate(log, end) != 0 || lseek(log, end, SEEK_SET) != end) exit(1);
    sync();
    return log;
}

static void reply(int client, long value) {
    char body[64], text[256];
    int length = value ? sprintf(body, "{\"value\":%ld}", value) : sprintf(body, "{\"value\":null}");
    const char *format = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s";
    send(client, text, sprintf(text, format, length, body), 0);
}

static void serve(int client, int log, int is_early) {
    char request[1024] = "";
    struct record record = {0};
    struct timeval timeout = {.tv_usec = 200000};
    setsockopt(client, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    if (recv(client, request, sizeof request - 1, 0) <= 0) return;
    int fields = sscanf(request, "%*s /%ld/%ld ", &record.key, &record.value);
    if (fields < 1 || record.key < 0 || record.key >= KEYS) return;
    if (fields == 2) {
        record.check = check_of(&record);
        if (write(log, &record, sizeof record) != sizeof record) exit(1);
        values[record.key] = record.value;
        if (!is_early) fdatasync(log);
    }
    reply(client, values[record.key]);
    if (fields == 2 && is_early) fdatasync(log);
}

int main(int count, char **arguments) {
    int log = recover(), listener = socket(AF_INET, SOCK_STREAM, 0), yes = 1;
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(80)};
    signal(SIGPIPE, SIG_IGN);
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) != 0) return 1;
    listen(listener, 64);
    for (;;) {
        int client = accept(listener, NULL, NULL);
        serve(client, log, count > 1 && strcmp(arguments[1], "early") == 0);
        close(client);
    }
}
