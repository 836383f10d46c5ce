package memory

// In a cgo build, pebble allocates its block cache with malloc. glibc gives each thread its own arena, and reuses
// freed memory only within that arena. Goroutines move between threads, so a long scan would grow one arena after
// another while it evicts blocks from the rest. With a single arena, each new block replaces an evicted one.
//
// The limit is set in a constructor, because the Go runtime starts threads before it runs init functions.

/*
#include <malloc.h>
#include <stdlib.h>

__attribute__((constructor)) static void limit_arenas(void) {
#ifdef M_ARENA_MAX
	if (getenv("MALLOC_ARENA_MAX") == NULL) {
		mallopt(M_ARENA_MAX, 1);
	}
#endif
}
*/
import "C"
