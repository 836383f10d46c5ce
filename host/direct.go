package host

import "unsafe"

const (
	// BlockSize is the unit in which writes go past the kernel's cache: see Direct.
	BlockSize = 4096

	// MinDirectWrite is the size from which on they do. Smaller ones are soon read again, and cost little in the cache.
	MinDirectWrite = 64 << 10
)

// AlignedBuffer is memory of whole blocks, n bytes at least.
func AlignedBuffer(n int) []byte {
	n = (n + BlockSize - 1) &^ (BlockSize - 1)
	b := make([]byte, n+BlockSize)
	skip := -blockOffset(b) & (BlockSize - 1)
	return b[skip : skip+n : skip+n]
}

// blockOffset is how far behind the beginning of a block memory begins.
func blockOffset(b []byte) int { return int(uintptr(unsafe.Pointer(&b[0])) % BlockSize) }
