// dqlite-demo has no option for snapshots, and by default sends one only to a node 8,192 entries behind.
#define _GNU_SOURCE
#include <dlfcn.h>

int dqlite_node_set_snapshot_params(void *node, unsigned threshold, unsigned trailing);

int dqlite_node_start(void *node) {
    int (*start)(void *) = dlsym(RTLD_NEXT, "dqlite_node_start");
    int error = dqlite_node_set_snapshot_params(node, 32, 64);
    return error ? error : start(node);
}
