package host

import "unsafe"

const (
	// BlockSize is the alignment, in bytes, of writes that bypass the page cache; see Direct.
	BlockSize = 4096

	// MinDirectWrite is the size of the smallest write that bypasses the page cache. Smaller writes are soon read
	// back and are cheap to cache.
	MinDirectWrite = 64 << 10
)

// AlignedBuffer returns a buffer of at least n bytes whose address and length are multiples of BlockSize.
func AlignedBuffer(n int) []byte {
	n = (n + BlockSize - 1) &^ (BlockSize - 1)
	b := make([]byte, n+BlockSize)
	skip := -blockOffset(b) & (BlockSize - 1)
	return b[skip : skip+n : skip+n]
}

// blockOffset returns the address of b modulo BlockSize.
func blockOffset(b []byte) int { return int(uintptr(unsafe.Pointer(&b[0])) % BlockSize) }
