/* The allocator. */
#pragma once

/* Frees every block at once. No memory is kept between requests. */
void free_everything(void);
