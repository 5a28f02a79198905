// Preloaded into a process: lets reads of one page of a file fail with EIO, as a bad sector does.
//
// UNREADABLE_FILE is the file's absolute path, and UNREADABLE_PAGE the number of the page.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>
#include <unistd.h>

enum { PAGE = 4096 };

static int is_bad(int descriptor, size_t count, off_t offset) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    off_t page = atoll(getenv("UNREADABLE_PAGE")) * PAGE;
    return !strcmp(path, getenv("UNREADABLE_FILE")) && offset < page + PAGE && offset + (off_t)count > page;
}

ssize_t pread(int descriptor, void *buffer, size_t count, off_t offset) {
    static ssize_t (*real)(int, void *, size_t, off_t);
    if (!real) real = (ssize_t (*)(int, void *, size_t, off_t))dlsym(RTLD_NEXT, "pread");
    if (!is_bad(descriptor, count, offset)) return real(descriptor, buffer, count, offset);
    errno = EIO;
    return -1;
}

ssize_t pread64(int descriptor, void *buffer, size_t count, off_t offset) {
    return pread(descriptor, buffer, count, offset);
}
