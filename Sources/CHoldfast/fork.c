// Lets a host fork before it opens a member, as a daemon does, and refuses the child of a later fork.
//
// Swift's runtime and libdispatch cache a thread's ID in thread-local variables, already when the library is loaded. A
// forked child inherits the parent's ID, and takes priority-inheritance futexes with it. If another thread then waits
// for such a lock, the kernel refuses to unlock it, and the runtime retries for ever. The variables are private to the
// runtime, so the child resets all thread-local variables of this library to those of a new thread.
//
// This file is C because Swift code uses those variables itself. In a child that was forked after holdfast_open, even
// creating an error in Swift could deadlock on a runtime lock that a thread of the parent held at the fork.
// Tools/build-library compiles the file.

#define _GNU_SOURCE
#include "fork.h"

#include <link.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define MESSAGE \
    "This process was forked after holdfast_open, so it lacks the library's threads. Nothing was changed. Fork " \
    "before the first holdfast_open."

static atomic_bool has_started_threads;
static bool lacks_threads;

void holdfast_record_threads(void) { has_started_threads = true; }

bool holdfast_lacks_threads(void) { return lacks_threads; }

holdfast_error *holdfast_new_fork_error(void) {
    holdfast_error *error = malloc(sizeof *error);
    // NULL would mean success.
    if (!error) abort();
    *error = (holdfast_error){"forkedChild", MESSAGE, "{\"code\":\"forkedChild\",\"message\":\"" MESSAGE "\"}"};
    return error;
}

// Locates a thread's block of this library's variables.
static _Thread_local char anchor;
static size_t anchor_offset;

// The size of a block, and the initial values of its first bytes. The others start as zero.
static size_t block_size, image_size;
static const void *image;

// The ELF ABI's function that locates a variable in the calling thread, and its argument. No header declares them.
typedef struct {
    unsigned long module, offset;
} tls_index;
extern void *__tls_get_addr(tls_index *index);

static bool is_this_library(const struct dl_phdr_info *library) {
    for (int i = 0; i < library->dlpi_phnum; i++) {
        const ElfW(Phdr) *segment = &library->dlpi_phdr[i];
        uintptr_t offset = (uintptr_t)&anchor_offset - (library->dlpi_addr + segment->p_vaddr);
        if (segment->p_type == PT_LOAD && offset < segment->p_memsz) return true;
    }
    return false;
}

static int find_image(struct dl_phdr_info *library, size_t info_size, void *block_start) {
    (void)info_size;
    if (!is_this_library(library)) return 0;
    for (int i = 0; i < library->dlpi_phnum; i++) {
        const ElfW(Phdr) *segment = &library->dlpi_phdr[i];
        if (segment->p_type != PT_TLS) continue;
        ((tls_index *)block_start)->module = library->dlpi_tls_modid;
        block_size = segment->p_memsz;
        image_size = segment->p_filesz;
        image = (const void *)(library->dlpi_addr + segment->p_vaddr);
        return 1;
    }
    return 0;
}

// `dlpi_tls_data` cannot replace `__tls_get_addr`. With TLS descriptors, which are the default on arm64, dlopen may put
// the block into glibc's static reserve, and that field is then null.
static bool find_block(void) {
    tls_index block_start = {0, 0};
    if (!dl_iterate_phdr(find_image, &block_start)) return false;
    anchor_offset = (uintptr_t)&anchor - (uintptr_t)__tls_get_addr(&block_start);
    return anchor_offset < block_size;
}

static void set_up_child(void) {
    lacks_threads = has_started_threads;
    char *block = (char *)((uintptr_t)&anchor - anchor_offset);
    memset(block, 0, block_size);
    memcpy(block, image, image_size);
}

// The child cannot search for the block itself, because another thread may have held the loader's lock at the fork.
__attribute__((constructor)) static void prepare_for_forks(void) {
    if (find_block() && pthread_atfork(NULL, NULL, set_up_child) == 0) return;
    fputs("libholdfast cannot register the handler that resets its thread-local variables after a fork.\n", stderr);
    abort();
}
