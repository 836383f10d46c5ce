package quota

// Level is a usage and the limit that applies to it, in bytes.
type Level struct {
	Used  int64 `cbor:"1,keyasint,omitempty"`
	Limit int64 `cbor:"2,keyasint,omitempty"`

	// IsMailbox means that both figures omit the part of the quota that a mailbox leaves to pushed mail.
	IsMailbox bool `cbor:"3,keyasint,omitempty"`

	// Returned is the part of Used that does not count against the limit; see Overflow.Returned.
	Returned int64 `cbor:"-"`
}

// Excess returns the bytes that must be freed before a message of size bytes fits, or 0. The limit is inclusive.
func (l Level) Excess(size int64) int64 { return max(0, l.Used-l.Returned+size-l.Limit) }

// HasAmpleRoom reports whether a message of size bytes leaves the usage well below every limit and warning threshold.
func (l Level) HasAmpleRoom(size int64) bool { return size < l.Limit/2-l.Used }

// Percent returns the usage as a percentage of the limit.
func (l Level) Percent() float64 { return 100 * float64(l.Used) / float64(l.Limit) }
