#include "avx2.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

uint64_t holdfast_xxh3_64(const void *bytes, size_t count) {
    if (HAS_AVX2) return holdfast_xxh3_64_avx2(bytes, count);
    return XXH3_64bits(bytes, count);
}

holdfast_hash128 holdfast_xxh3_128(const void *bytes, size_t count) {
    if (HAS_AVX2) return holdfast_xxh3_128_avx2(bytes, count);
    XXH128_hash_t hash = XXH3_128bits(bytes, count);
    return (holdfast_hash128){hash.low64, hash.high64};
}
