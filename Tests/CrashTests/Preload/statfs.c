// Preloaded into a process: claims that every file is on the file system with the magic number STATFS, in hexadecimal.
#include <stdlib.h>
#include <string.h>
#include <sys/vfs.h>

int statfs(const char *path, struct statfs *status) {
    (void)path;
    memset(status, 0, sizeof *status);
    status->f_type = strtol(getenv("STATFS"), NULL, 16);
    return 0;
}
