#include "avx2.h"

#ifdef __x86_64__
// Include these first, because only the functions of xxhash.h may get the attribute.
#include <immintrin.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

#pragma clang attribute push(__attribute__((target("avx2"))), apply_to = function)

#define XXH_VECTOR 2 // XXH_AVX2, which the header defines later.
#define XXH_INLINE_ALL
#include <xxhash.h>

uint64_t holdfast_xxh3_64_avx2(const void *bytes, size_t count) { return XXH3_64bits(bytes, count); }

holdfast_hash128 holdfast_xxh3_128_avx2(const void *bytes, size_t count) {
    XXH128_hash_t hash = XXH3_128bits(bytes, count);
    return (holdfast_hash128){hash.low64, hash.high64};
}

#pragma clang attribute pop
#endif
