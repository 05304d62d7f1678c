/* A second source file, whose assertion sites join those of program.c. It is also valid C++. */
#include <chaosrun.h>

#ifdef __cplusplus
extern "C"
#endif
int other_file(void);

int other_file(void) {
    CHAOSRUN_REACHABLE("c: the other file is reached", NULL);
    return 7;
}
