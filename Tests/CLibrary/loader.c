// Loads a library with dlopen, as Python, Java and Node do, and checks that a fork resets its thread-local variables.
//
// With -DRUNTIME_BYTES=N, this file is instead the part of that library which stands for Swift's runtime.

#ifdef RUNTIME_BYTES

static _Thread_local int initialised = 5;
static _Thread_local volatile char zeroed[RUNTIME_BYTES];

// Changes the calling thread's variables, and returns whether they had their initial values.
int use_variables(void) {
    int were_new = initialised == 5 && zeroed[0] == 0 && zeroed[RUNTIME_BYTES - 1] == 0;
    initialised = zeroed[0] = zeroed[RUNTIME_BYTES - 1] = 7;
    return were_new;
}

#else

#include <assert.h>
#include <dlfcn.h>
#include <pthread.h>
#include <sys/wait.h>
#include <unistd.h>

static int (*use_variables)(void);
static _Thread_local volatile int of_host;

static void *check_fork(void *unused) {
    of_host = 7;
    assert(use_variables());
    pid_t child = fork();
    if (child == 0) _exit(use_variables() && of_host == 7 ? 0 : 1);
    int status;
    assert(waitpid(child, &status, 0) == child && status == 0);
    assert(!use_variables());
    return unused;
}

int main(void) {
    void *library = dlopen("./library.so", RTLD_LAZY);
    assert(library);
    *(void **)&use_variables = dlsym(library, "use_variables");
    check_fork(NULL);
    pthread_t thread;
    assert(pthread_create(&thread, NULL, check_fork, NULL) == 0 && pthread_join(thread, NULL) == 0);
    return 0;
}

#endif
