// The same functions for x86-64 processors with AVX2, which halves the instructions of a long hash.
//
// The compiler may not use AVX2 elsewhere, because the program must run on every x86-64 processor.
#include "CXXHash.h"

#ifdef __x86_64__
#define HAS_AVX2 __builtin_cpu_supports("avx2")
#else
#define HAS_AVX2 0
#endif

uint64_t holdfast_xxh3_64_avx2(const void *bytes, size_t count);
holdfast_hash128 holdfast_xxh3_128_avx2(const void *bytes, size_t count);
