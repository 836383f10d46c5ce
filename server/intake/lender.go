package intake

// Lender is an optional interface of the reader of a message that is in memory. It saves a copy of the message.
type Lender interface {
	// Lend is like io.ReadFull, but returns the next n bytes in place. The caller must not modify them. They stay
	// valid until the caller calls release, which it may omit if they could still be in use. It must not call
	// release after the function to which the reader was passed has returned.
	Lend(n int) (pieces [][]byte, release func(), err error)
}
