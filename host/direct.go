package host

import "unsafe"

const (
	// Block is the unit in which writes go past the kernel's cache: see Direct.
	Block = 4096

	// DirectFrom is the size from which on they do. Smaller ones are soon read again, and cost little in the cache.
	DirectFrom = 64 << 10
)

// Aligned is memory of whole blocks, n bytes at least.
func Aligned(n int) []byte {
	n = (n + Block - 1) &^ (Block - 1)
	b := make([]byte, n+Block)
	skip := -intoBlock(b) & (Block - 1)
	return b[skip : skip+n : skip+n]
}

// intoBlock is how far behind the beginning of a block memory begins.
func intoBlock(b []byte) int { return int(uintptr(unsafe.Pointer(&b[0])) % Block) }
