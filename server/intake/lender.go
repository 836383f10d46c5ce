package intake

// Lender is an optional interface of the reader of a message that is in memory. It lets the caller use the message's
// bytes without copying them.
type Lender interface {
	// Lend is like io.ReadFull, but returns the next n bytes in place. The caller must not modify them. They stay
	// valid until the caller calls release. If they may still be in use, as after a timeout, the caller omits release,
	// and their memory is not reused. The caller must not call release after the function that received the reader
	// has returned.
	Lend(n int) (pieces [][]byte, release func(), err error)
}
