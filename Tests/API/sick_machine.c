// Preloaded into a node: gives it a wrong wall clock, or a disk that is slow or hangs.
//
// The file that SICKNESS names holds the structure below. It is mapped, so a test can change it while the node runs.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <time.h>
#include <unistd.h>

static volatile struct sickness {
    int64_t clock_offset_seconds;
    // How long a write to the disk takes to become durable; negative for as long as this value stays negative.
    int64_t sync_milliseconds;
    // The device on which even metadata calls hang, as on a network volume that has lost its server; 0 for none.
    int64_t lost_device;
} healthy, *sickness = &healthy;

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

__attribute__((constructor)) static void map_sickness(void) {
    int file = open(getenv("SICKNESS"), O_RDONLY);
    sickness = mmap(NULL, sizeof *sickness, PROT_READ, MAP_SHARED, file, 0);
    if (sickness == MAP_FAILED) abort();
    close(file);
}

static void wait_for_sync(void) {
    for (int64_t waited = 0; sickness->sync_milliseconds < 0 || waited < sickness->sync_milliseconds; waited += 20) {
        usleep(20000);
    }
}

static void wait_for_device(int directory, const char *path) {
    struct stat status;
    if (!sickness->lost_device || syscall(SYS_newfstatat, directory, path, &status, AT_EMPTY_PATH)) return;
    while (sickness->lost_device == (int64_t)status.st_dev) usleep(20000);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static __typeof__(&clock_gettime) real;
    if (!real) real = REAL(clock_gettime);
    int result = real(clock, time);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) time->tv_sec += sickness->clock_offset_seconds;
    return result;
}

// TLS libraries check the validity of certificates against this clock.
time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

int fsync(int file) {
    wait_for_sync();
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    wait_for_sync();
    return syscall(SYS_fdatasync, file);
}

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) {
    if (sickness->sync_milliseconds && fcntl(file, F_GETFL) & O_DSYNC) wait_for_sync();
    wait_for_device(file, "");
    return syscall(SYS_pwrite64, file, bytes, count, offset);
}

int fstat(int file, struct stat *status) {
    wait_for_device(file, "");
    return syscall(SYS_fstat, file, status);
}

int stat(const char *path, struct stat *status) {
    wait_for_device(AT_FDCWD, path);
    return syscall(SYS_newfstatat, AT_FDCWD, path, status, 0);
}

int lstat(const char *path, struct stat *status) {
    wait_for_device(AT_FDCWD, path);
    return syscall(SYS_newfstatat, AT_FDCWD, path, status, AT_SYMLINK_NOFOLLOW);
}

int statfs(const char *path, struct statfs *status) {
    wait_for_device(AT_FDCWD, path);
    return syscall(SYS_statfs, path, status);
}

int statvfs(const char *path, struct statvfs *status) {
    wait_for_device(AT_FDCWD, path);
    return REAL(statvfs)(path, status);
}
