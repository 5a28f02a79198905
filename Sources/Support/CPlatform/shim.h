// Declarations that are missing in Swift's Glibc module: functions that need _GNU_SOURCE, <sys/vfs.h>, system calls
// without a function in older C libraries, and macros.
#include <errno.h>
#include <fcntl.h>
#include <sys/auxv.h>
#include <sys/ioctl.h>
#include <sys/types.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <unistd.h>

extern int fallocate(int descriptor, int mode, off_t offset, off_t length);
extern int syncfs(int descriptor);
extern int pthread_setname_np(pthread_t thread, const char *name);
extern int memfd_create(const char *name, unsigned int flags);
extern int signalfd(int descriptor, const sigset_t *mask, int flags);
extern int pipe2(int descriptors[2], int flags);
extern int accept4(int socket, struct sockaddr *address, socklen_t *length, int flags);
extern int pthread_clockjoin_np(pthread_t thread, void **result, clockid_t clock, const struct timespec *end);
extern int posix_spawn_file_actions_addclosefrom_np(posix_spawn_file_actions_t *actions, int from);

// `open` by its other name, for the functions that replace `open`.
extern int open64(const char *path, int flags, ...);
static inline int holdfast_open64(const char *path, int flags, mode_t mode) { return open64(path, flags, mode); }

// A descriptor that becomes readable when the process ends (Linux 5.3).
static inline int holdfast_pidfd_open(pid_t process) { return (int)syscall(SYS_pidfd_open, process, 0); }

static inline int holdfast_exit_status(int status) { return WIFEXITED(status) ? WEXITSTATUS(status) : -1; }
static inline int holdfast_signal(int status) { return WIFSIGNALED(status) ? WTERMSIG(status) : 0; }

// The process at the other end of a Unix socket; 0 if it is unknown.
static inline pid_t holdfast_peer(int socket) {
    struct { pid_t process; uid_t user; gid_t group; } peer = {0};
    socklen_t length = sizeof peer;
    getsockopt(socket, SOL_SOCKET, 17 /* SO_PEERCRED */, &peer, &length);
    return peer.process;
}

// An address in the stack of the main thread, regardless of the calling thread.
static inline unsigned long holdfast_initial_stack(void) { return getauxval(AT_RANDOM); }

// The inode of a file, and its time of birth in nanoseconds, which is 0 if the file system does not record it. The
// header of `struct statx`, <linux/stat.h>, conflicts with those of some C libraries.
static inline int holdfast_birth(const char *path, unsigned long long *inode, unsigned long long *nanoseconds) {
    struct {
        unsigned long long head[4], inode, middle[5];
        struct { long long seconds; unsigned fraction, reserved; } born;
        char rest[160];
    } status = {0};
    if (syscall(SYS_statx, AT_FDCWD, path, 0, 0x900 /* STATX_INO | STATX_BTIME */, &status) != 0) {
        // Old kernels and seccomp profiles refuse statx.
        struct stat plain;
        if (stat(path, &plain) != 0) return -1;
        status.inode = plain.st_ino;
    }
    *inode = status.inode;
    *nanoseconds = (unsigned long long)status.born.seconds * 1000000000 + status.born.fraction;
    return 0;
}

// The number of bytes that a descriptor has ready for reading; -1 after an error.
static inline int holdfast_readable_bytes(int descriptor) {
    int count = 0;
    return ioctl(descriptor, FIONREAD, &count) == 0 ? count : -1;
}

// FALLOC_FL_UNSHARE_RANGE | FALLOC_FL_KEEP_SIZE: gives a file its own copies of the blocks that it shares.
enum { holdfast_unshare = 0x41 };

// O_TMPFILE: creates an unnamed file in a directory.
enum { holdfast_unnamed = 020000000 | O_DIRECTORY };

// O_DIRECT, whose value depends on the processor: writes that bypass the page cache.
enum { holdfast_direct = __O_DIRECT };

// The file attributes of chattr(1). Their header, <linux/fs.h>, conflicts with those of some C libraries.
enum { holdfast_compress = 0x4, holdfast_no_compress = 0x400, holdfast_no_copy_on_write = 0x800000 };

// The attributes of a file; none if its file system does not have them.
static inline int holdfast_attributes(int descriptor) {
    int attributes = 0;
    return ioctl(descriptor, _IOR('f', 1, long) /* FS_IOC_GETFLAGS */, &attributes) == 0 ? attributes : 0;
}

static inline int holdfast_set_attributes(int descriptor, int attributes) {
    return ioctl(descriptor, _IOW('f', 2, long) /* FS_IOC_SETFLAGS */, &attributes);
}

// A thread that blocks on an open file description lock. It runs only C code, so that pthread_cancel is safe. The only
// other way to interrupt the wait is a signal, and a library must leave signals to the application.
static inline void *holdfast_lock_body(void *request) {
    int *of = (int *)request;  // The descriptor, and the kind of the lock.
    struct flock range = {.l_type = (short)of[1], .l_whence = SEEK_SET};
    while (fcntl(of[0], 38 /* F_OFD_SETLKW */, &range) < 0 && errno == EINTR) {}
    return NULL;
}

static inline int holdfast_lock_begin(pthread_t *thread, int request[2]) {
    return pthread_create(thread, NULL, holdfast_lock_body, request);
}
