package history

import "bytes"

// maxSkipped is how many unrelated records a scan steps over to reach the next candidate. Beyond that, a new seek
// is cheaper.
const maxSkipped = 20

// candidates is a sorted list of attempt keys that a scan over all attempts should examine.
type candidates struct {
	want    []byte   // full key of the next candidate; empty if there is none
	rest    [][]byte // keys of the later candidates, without attemptPrefix
	skipped int
}

// next advances to the next candidate.
func (c *candidates) next() {
	c.want, c.skipped = c.want[:0], 0
	if len(c.rest) > 0 {
		c.want = append(append(c.want, attemptPrefix...), c.rest[0]...)
		c.rest = c.rest[1:]
	}
}

// match reports whether k is a candidate's key, and advances past it. reseek means that the scan should stop,
// because the next candidate is far away or there is none.
func (c *candidates) match(k []byte) (matched, reseek bool) {
	order := bytes.Compare(c.want, k)
	for ; order < 0 && len(c.want) > 0; order = bytes.Compare(c.want, k) { // the candidate's record is damaged or missing
		c.next()
	}
	switch {
	case len(c.want) == 0:
		return false, true
	case order == 0:
		c.next()
		return true, false
	}
	c.skipped++
	return false, c.skipped > maxSkipped
}
