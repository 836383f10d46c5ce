// Package stack sizes the stack of a new goroutine.
package stack

// Grow enlarges the stack to 16 KiB, or 32 KiB with GrowLarge. The runtime otherwise doubles it step by step, deep in
// a call chain, and adjusts every frame each time. A short-lived goroutine calls it first.
func Grow() { reserve[[10 << 10]byte](false) }

// GrowLarge is Grow for a goroutine that reads the state store or opens a connection.
func GrowLarge() { reserve[[20 << 10]byte](false) }

// reserve has a frame that holds a T, which it does not initialize unless use is set.
//
//go:noinline
func reserve[T [10 << 10]byte | [20 << 10]byte](use bool) {
	if use {
		var frame T
		touch(&frame[0])
	}
}

//go:noinline
func touch(b *byte) { *b = 1 }
