// What the Swift code needs from fork.c. These functions are not exported.

#include "holdfast.h"

// Records that this process is about to start the library's threads.
void holdfast_record_threads(void);

// Whether this process was forked from one that had started those threads.
bool holdfast_lacks_threads(void);

// Returns a new error with the code "forkedChild".
holdfast_error *holdfast_new_fork_error(void);
