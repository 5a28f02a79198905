// The speed and the size of disks. The files are real, but nothing that a run can observe depends on their file system.
#include "internal.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <sys/vfs.h>
#include <unistd.h>

static const int64_t total_bytes = 8LL << 30, usual_free_bytes = 4LL << 30;

typedef struct {
    char directory[PATH_MAX];
    DiskFaults faults;
    /// The size of the files when the disk became full.
    int64_t capacity;
} Disk;

static Disk disks[8];
enum { DISK_COUNT = sizeof disks / sizeof *disks };

// MARK: Control

static int64_t counted_bytes;

static int count_file(UNUSED const char *path, const struct stat *status, int kind) {
    if (kind == FTW_F) counted_bytes += status->st_size;
    return 0;
}

int64_t disk_used_bytes(const char *directory) {
    counted_bytes = 0;
    ftw(directory, count_file, 8);
    return counted_bytes;
}

bool disk_has_room(const char *directory) {
    struct statvfs status;
    return REAL(statvfs)(directory, &status) == 0 && status.f_bavail * status.f_frsize >= 1 << 30;
}

void disk_mount(int disk, const char *directory) {
    snprintf(disks[disk].directory, PATH_MAX, "%s", directory);
    wake(&disks[disk]);
}

void disk_set_faults(int disk, DiskFaults faults) {
    if (faults.is_full && !disks[disk].faults.is_full) disks[disk].capacity = disk_used_bytes(disks[disk].directory);
    disks[disk].faults = faults;
    wake(&disks[disk]);
}

// MARK: Faults

static bool has_faults(const Disk *disk) {
    return disk->faults.sync_nanoseconds != 0 || disk->faults.is_frozen || disk->faults.is_full;
}

/// The disk of a path, if that has a fault.
static Disk *faulty_disk(const char *path) {
    for (Disk *disk = disks; disk < disks + DISK_COUNT; disk++) {
        size_t length = strlen(disk->directory);
        if (!has_faults(disk) || strncmp(path, disk->directory, length) != 0) continue;
        if (path[length] == '/' || path[length] == 0) return disk;
    }
    return NULL;
}

/// Finds the path of an open file; false if no disk has a fault, so that it does not matter.
static bool find_path(int file, char path[PATH_MAX]) {
    bool is_needed = false;
    for (int disk = 0; disk < DISK_COUNT; disk++) is_needed |= has_faults(&disks[disk]);
    if (!is_needed || !is_scheduled()) return false;
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, PATH_MAX - 1);
    if (length > 0) path[length] = 0;
    return length > 0;
}

static void wait_until_thawed(const char *path) {
    for (Disk *disk; (disk = faulty_disk(path)) && disk->faults.is_frozen;) block(disk, FOREVER);
}

static int64_t free_bytes(const char *path) {
    Disk *disk = faulty_disk(path);
    if (!disk || !disk->faults.is_full) return usual_free_bytes;
    int64_t left = disk->capacity - disk_used_bytes(disk->directory);
    return left > 0 ? left : 0;
}

/// Waits until a file can be written up to the offset `end`; false, with `errno`, if there is no space for that.
static bool admit_write(int file, int64_t end) {
    char path[PATH_MAX];
    struct stat status;
    if (!find_path(file, path)) return true;
    wait_until_thawed(path);
    if (fstat(file, &status) != 0 || end - status.st_size <= free_bytes(path)) return true;
    errno = ENOSPC;
    return false;
}

// MARK: The replaced functions

// A kill keeps the page cache, so a sync only has to take time.
int fdatasync(int file) {
    char path[PATH_MAX];
    if (!is_scheduled()) return 0;
    if (find_path(file, path)) {
        wait_until_thawed(path);
        int64_t began = scheduler_now();
        for (Disk *disk; (disk = faulty_disk(path));) {
            int64_t end = disk->faults.sync_nanoseconds < 0 ? FOREVER : began + disk->faults.sync_nanoseconds;
            if (scheduler_now() >= end) break;
            block(disk, end);
        }
    }
    block(NULL, scheduler_now() + 100000 + (int64_t)(next_random() % 900000));
    return 0;
}

int fsync(int file) { return fdatasync(file); }

/// The descriptors that were opened with `O_DSYNC`. The flag is removed, and `pwrite` takes the time of a sync instead.
static bool is_synchronous[4096];

int open(const char *path, int flags, ...) {
    va_list list;
    va_start(list, flags);
    int mode = va_arg(list, int);
    va_end(list);
    // Only some file systems support `O_DIRECT`.
    int file = REAL(open)(path, flags & ~(O_DIRECT | O_DSYNC), mode);
    if (file >= (int)sizeof is_synchronous) abort();
    if (file >= 0) is_synchronous[file] = flags & O_DSYNC;
    return file;
}

int close(int file) {
    if (file >= 0 && file < (int)sizeof is_synchronous) is_synchronous[file] = false;
    return REAL(close)(file);
}

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) {
    if (!admit_write(file, offset + (int64_t)count)) return -1;
    ssize_t written = REAL(pwrite)(file, bytes, count, offset);
    if (written > 0 && is_synchronous[file]) fdatasync(file);
    return written;
}

ssize_t write(int file, const void *bytes, size_t count) {
    off_t offset = lseek(file, 0, SEEK_CUR);
    return offset < 0 || admit_write(file, offset + (int64_t)count) ? REAL(write)(file, bytes, count) : -1;
}

ssize_t writev(int file, const struct iovec *parts, int count) {
    int64_t end = lseek(file, 0, SEEK_CUR);
    for (int part = 0; part < count; part++) end += (int64_t)parts[part].iov_len;
    return admit_write(file, end) ? REAL(writev)(file, parts, count) : -1;
}

int fallocate(int file, int mode, off_t offset, off_t length) {
    return admit_write(file, offset + length) ? REAL(fallocate)(file, mode, offset, length) : -1;
}

// Space is counted by the files' sizes, so a sparse extension would be a way around a full disk.
int ftruncate(int file, off_t length) { return admit_write(file, length) ? REAL(ftruncate)(file, length) : -1; }

int statvfs(const char *path, struct statvfs *status) {
    if (REAL(statvfs)(path, status) != 0) return -1;
    status->f_frsize = 4096;
    status->f_blocks = (fsblkcnt_t)(total_bytes / 4096);
    status->f_bavail = status->f_bfree = (fsblkcnt_t)(free_bytes(path) / 4096);
    return 0;
}

int statfs(const char *path, struct statfs *status) {
    static const int ext4 = 0xef53;
    if (REAL(statfs)(path, status) != 0) return -1;
    status->f_type = ext4;
    return 0;
}

// Whether a watch can be created depends on the other processes of the user. A store works without one.
int inotify_init1(UNUSED int flags) {
    errno = EMFILE;
    return -1;
}

// MARK: LMDB

// On a frozen file system, a transaction blocks in a page fault, which only LMDB's own interface lets us imitate.
int mdb_env_get_path(void *environment, const char **path);
void *mdb_txn_env(void *transaction);

static void wait_for_environment(void *environment) {
    const char *path;
    if (mdb_env_get_path(environment, &path) == 0) wait_until_thawed(path);
}

int mdb_txn_begin(void *environment, void *parent, unsigned flags, void **transaction) {
    wait_for_environment(environment);
    return REAL(mdb_txn_begin)(environment, parent, flags, transaction);
}

int mdb_txn_renew(void *transaction) {
    wait_for_environment(mdb_txn_env(transaction));
    return REAL(mdb_txn_renew)(transaction);
}
