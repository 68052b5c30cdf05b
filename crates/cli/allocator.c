/* jemalloc's settings and C's allocator. This file is in C because exporting a symbol from Rust takes `unsafe`. */

#include <stddef.h>

/* Share one arena, and return unused pages after one second instead of ten. The relay's memory bound depends on both. */
const char *_rjem_malloc_conf = "dirty_decay_ms:1000,muzzy_decay_ms:0,narenas:1";

/*
 * librdkafka allocates for every record, which is much slower with glibc's allocator.
 *
 * jemalloc could take these names itself. But it would then read MALLOC_CONF, which a worker inherits from an
 * application that has its own jemalloc.
 */
#ifdef REPLACES_MALLOC

void *_rjem_malloc(size_t size);
void *_rjem_calloc(size_t count, size_t size);
void *_rjem_realloc(void *pointer, size_t size);
void _rjem_free(void *pointer);
void *_rjem_aligned_alloc(size_t alignment, size_t size);
void *_rjem_memalign(size_t alignment, size_t size);
int _rjem_posix_memalign(void **pointer, size_t alignment, size_t size);
void *_rjem_valloc(size_t size);
void *_rjem_pvalloc(size_t size);
size_t _rjem_malloc_usable_size(void *pointer);

void *malloc(size_t size) { return _rjem_malloc(size); }
void *calloc(size_t count, size_t size) { return _rjem_calloc(count, size); }
void *realloc(void *pointer, size_t size) { return _rjem_realloc(pointer, size); }
void free(void *pointer) { _rjem_free(pointer); }
void *aligned_alloc(size_t alignment, size_t size) { return _rjem_aligned_alloc(alignment, size); }
void *memalign(size_t alignment, size_t size) { return _rjem_memalign(alignment, size); }
int posix_memalign(void **pointer, size_t alignment, size_t size) { return _rjem_posix_memalign(pointer, alignment, size); }
void *valloc(size_t size) { return _rjem_valloc(size); }
void *pvalloc(size_t size) { return _rjem_pvalloc(size); }
size_t malloc_usable_size(void *pointer) { return _rjem_malloc_usable_size(pointer); }

#endif
