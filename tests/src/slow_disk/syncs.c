// Delays each sync of a process. SQLite and Rust's standard library both call these functions.

#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define DELAY_MICROSECONDS 5000

// Whether this is a sync that SQL commits share, and the file exists that holds those up.
static int is_held(void) {
    const char *file = getenv("WATTLE_TEST_HOLD_SYNCS");
    char thread[16] = "";
    return file && prctl(PR_GET_NAME, thread) == 0 && strcmp(thread, "sql-sync") == 0 && access(file, F_OK) == 0;
}

static void delay(void) {
    do {
        usleep(DELAY_MICROSECONDS);
    } while (is_held());
}

int fsync(int file) {
    delay();
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    delay();
    return syscall(SYS_fdatasync, file);
}
