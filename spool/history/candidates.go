package history

import "bytes"

// maxSkipped rows of others are passed over on the way to the next one that is wanted. If it is
// farther, looking it up is cheaper.
const maxSkipped = 20

// candidates is what is wanted among the attempts of all.
type candidates struct {
	want    []byte   // the key of the next one; empty: there is none
	rest    [][]byte // the keys of the others, behind attemptPrefix
	skipped int
}

// next goes on to the next one.
func (c *candidates) next() {
	c.want, c.skipped = c.want[:0], 0
	if len(c.rest) > 0 {
		c.want = append(append(c.want, attemptPrefix...), c.rest[0]...)
		c.rest = c.rest[1:]
	}
}

// match looks at the key of an attempt; lost: the next one is far off, or there is none.
func (c *candidates) match(k []byte) (matched, reseek bool) {
	order := bytes.Compare(c.want, k)
	for ; order < 0 && len(c.want) > 0; order = bytes.Compare(c.want, k) { // its row is damaged or lost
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
