/* A bump allocator: blocks are allocated in sequence, and freed all at once. It replaces the C library's
   allocator, so that no other code has to free anything. */
#include "arena.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#define PAGE ((size_t)65536)
#define ALIGNMENT ((size_t)16)

/* The end of the program's static data, defined by the linker. */
extern unsigned char __heap_base;

/* Each block is preceded by ALIGNMENT bytes that hold its size. */
static uintptr_t next_block = 0;

static uintptr_t round_up(uintptr_t number) {
    return (number + ALIGNMENT - 1) & ~(ALIGNMENT - 1);
}

void *malloc(size_t size) {
    if (next_block == 0) {
        next_block = round_up((uintptr_t)&__heap_base);
    }
    uintptr_t start = next_block + ALIGNMENT;
    uintptr_t have = __builtin_wasm_memory_size(0) * PAGE;
    if (size > UINTPTR_MAX - start - PAGE) {
        return NULL;
    }
    uintptr_t end = round_up(start + size);
    if (end > have && __builtin_wasm_memory_grow(0, (end - have + PAGE - 1) / PAGE) == SIZE_MAX) {
        return NULL;
    }
    next_block = end;
    *(size_t *)(start - ALIGNMENT) = size;
    return (void *)start;
}

void *realloc(void *block, size_t size) {
    void *moved = malloc(size);
    if (moved != NULL && block != NULL) {
        size_t old = *(size_t *)((uintptr_t)block - ALIGNMENT);
        memcpy(moved, block, old < size ? old : size);
    }
    return moved;
}

void free(void *block) {
    (void)block;
}

void free_everything(void) {
    next_block = 0;
}
