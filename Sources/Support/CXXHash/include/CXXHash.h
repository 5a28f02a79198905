// XXH3 with seed 0 and the default secret, from the header of xxHash.
//
// This is compiled as C, because Swift does not unroll the loops of imported inline functions. Hashing a long input
// would take 1.6 times as many instructions.
#ifndef HOLDFAST_CXXHASH_H
#define HOLDFAST_CXXHASH_H

#include <stddef.h>
#include <stdint.h>

typedef struct {
    uint64_t low, high;
} holdfast_hash128;

uint64_t holdfast_xxh3_64(const void *bytes, size_t count);
holdfast_hash128 holdfast_xxh3_128(const void *bytes, size_t count);

#endif
