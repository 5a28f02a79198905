// Preloaded into a process: claims that the loaded LMDB has version 1.0.4.
char *mdb_version(int *major, int *minor, int *patch) {
    *major = 1;
    *minor = 0;
    *patch = 4;
    return "LMDB 1.0.4";
}
