/* A key-value adapter for SQLite, or with -DLMDB for LMDB. The argument `unsafe` turns their syncs off,
 * and `created-in-place` lets LMDB create its file under the final name. */
#define _GNU_SOURCE
#include <stdio.h>
#include <string.h>

static const char *mode;

static void print_entry(const char *key, int key_length, const unsigned char *value, size_t length) {
    static char digits[8 << 20];
    for (size_t at = 0; at < length; at++) {
        digits[2 * at] = "0123456789abcdef"[value[at] >> 4];
        digits[2 * at + 1] = "0123456789abcdef"[value[at] & 15];
    }
    printf(" %.*s x", key_length, key);
    fwrite(digits, 2, length, stdout);
}

/* Each function returns 0, or the database's error code. A null key stands for all, and a null value deletes. */
#ifdef LMDB
#include <fcntl.h>
#include <lmdb.h>
#include <unistd.h>
static MDB_env *env;
static MDB_txn *txn;
static MDB_dbi table;

static int open_file(const char *name) {
    int code = mdb_env_create(&env), flags = MDB_NOSUBDIR | (strcmp(mode, "unsafe") ? 0 : MDB_NOSYNC);
    if (!code) code = mdb_env_set_mapsize(env, 256 << 20);
    return code ? code : mdb_env_open(env, name, flags, 0644);
}
static void close_store(void) { mdb_env_close(env); }

/* LMDB syncs neither a new file's two meta pages nor its name, and cannot open a file that has only one. */
static int open_store(void) {
    if (access("data.mdb", F_OK) && strcmp(mode, "created-in-place")) {
        unlink("new.mdb");
        if (open_file("new.mdb") || mdb_env_sync(env, 1) || rename("new.mdb", "data.mdb")) return -1;
        close_store();
    }
    int directory = open(".", O_RDONLY);
    return fsync(directory) || close(directory) ? -1 : open_file("data.mdb");
}
static int begin(int writes) {
    txn = NULL;
    int code = mdb_txn_begin(env, NULL, writes ? 0 : MDB_RDONLY, &txn);
    return code ? code : mdb_dbi_open(txn, NULL, 0, &table);
}
static int end(int code) { return code ? (mdb_txn_abort(txn), code) : mdb_txn_commit(txn); }
static int maintain(void) { return mdb_env_sync(env, 0); }

static int change(char *key, char *value, size_t length) {
    MDB_val name = {strlen(key), key}, data = {length, value};
    int code = value ? mdb_put(txn, table, &name, &data, 0) : mdb_del(txn, table, &name, NULL);
    return code == MDB_NOTFOUND ? 0 : code;
}

static int visit(char *key, int prints) {
    MDB_cursor *cursor;
    MDB_val name = {key ? strlen(key) : 0, key}, data;
    int code = mdb_cursor_open(txn, table, &cursor);
    if (code) return code;
    while (!(code = mdb_cursor_get(cursor, &name, &data, key ? MDB_SET : MDB_NEXT))) {
        if (prints) print_entry(name.mv_data, key ? 0 : name.mv_size, data.mv_data, data.mv_size);
        if (key) break;
    }
    mdb_cursor_close(cursor);
    return code == MDB_NOTFOUND ? 0 : code;
}
#else
#include <sqlite3.h>
static sqlite3 *db;

static int run(const char *sql) { return sqlite3_exec(db, sql, NULL, NULL, NULL); }
static int open_store(void) {
    int code = sqlite3_open("store.db", &db);
    if (!code) code = run(strcmp(mode, "unsafe") ? "pragma synchronous=extra" : "pragma synchronous=off");
    return code ? code : run("create table if not exists entries (key text primary key, value blob)");
}
static void close_store(void) { sqlite3_close(db); }
static int begin(int writes) { return run(writes ? "begin immediate" : "begin"); }
static int end(int code) { return code || (code = run("commit")) ? (run("rollback"), code) : 0; }
static int maintain(void) { return run("vacuum"); }

static int query(const char *sql, char *key, char *value, size_t length, int prints) {
    sqlite3_stmt *statement;
    int code = sqlite3_prepare_v2(db, sql, -1, &statement, NULL);
    if (code) return code;
    sqlite3_bind_text(statement, 1, key, -1, NULL);
    if (value) sqlite3_bind_blob(statement, 2, value, length, NULL);
    while (sqlite3_step(statement) == SQLITE_ROW) {
        const char *name = (const char *)sqlite3_column_text(statement, 0);
        const void *data = sqlite3_column_blob(statement, 1);
        if (prints) print_entry(name, key ? 0 : strlen(name), data, sqlite3_column_bytes(statement, 1));
    }
    return sqlite3_finalize(statement);
}

static int change(char *key, char *value, size_t length) {
    const char *sql = value ? "replace into entries values (?, ?)" : "delete from entries where key = ?";
    return query(sql, key, value, length, 0);
}

static int visit(char *key, int prints) {
    const char *sql = key ? "select * from entries where key = ?" : "select * from entries";
    return query(sql, key, NULL, 0, prints);
}
#endif

static int digit(char letter) { return (letter & 15) + (letter >> 6) * 9; }

/* Applies the pairs of keys and values that remain in the line. */
static int change_all(char *key) {
    int code = begin(1);
    for (; key && !code; key = strtok(NULL, " \n")) {
        char *word = strtok(NULL, " \n"), *value = word && *word == 'x' ? word : NULL;
        size_t length = value ? strlen(value) / 2 : 0;
        for (size_t at = 0; at < length; at++)
            value[at] = digit(word[2 * at + 1]) << 4 | digit(word[2 * at + 2]);
        code = change(key, value, length);
    }
    return end(code);
}

int main(int count, char **arguments) {
    mode = count > 2 ? arguments[1] : "";
    int code = open_store();
    if (code) return fprintf(stderr, "cannot open: %d\n", code), 1;
    char *line = NULL;
    size_t capacity = 0;
    puts("supports put get delete scan transaction maintain reopen");
    while (!fflush(stdout) && getline(&line, &capacity, stdin) > 0) {
        char *id = strtok(line, " "), *operation = strtok(NULL, " \n"), *key = strtok(NULL, " \n");
        int reads = !strcmp(operation, "get") || !strcmp(operation, "scan");
        if (reads) {
            /* The first pass finds any error before the reply begins, and fills the cache for the second. */
            if (!(code = begin(0)) && !(code = visit(key, 0))) {
                printf("%s ok", id);
                if (end(visit(key, 1))) return 1;
                puts("");
                continue;
            }
            end(code);
        } else if (!strcmp(operation, "maintain")) {
            code = maintain();
        } else if (!strcmp(operation, "reopen")) {
            close_store();
            code = open_store();
        } else {
            code = change_all(key);
        }
        printf(code ? "%s error %d\n" : "%s ok\n", id, code);
    }
    close_store();
}
