// Delays each sync of a process. SQLite and Rust's standard library both call these functions.

#define _GNU_SOURCE
#include <sys/syscall.h>
#include <unistd.h>

#define DELAY_MICROSECONDS 5000

int fsync(int file) {
    usleep(DELAY_MICROSECONDS);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    usleep(DELAY_MICROSECONDS);
    return syscall(SYS_fdatasync, file);
}
