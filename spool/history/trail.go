package history

import "bytes"

// maxPassed rows of others are passed over on the way to the next one that is wanted. If it is
// farther, looking it up is cheaper.
const maxPassed = 20

// trail is what is wanted among the attempts of all.
type trail struct {
	want   []byte   // the key of the next one; empty: there is none
	rest   [][]byte // the keys of the others, behind indexRows
	passed int
}

// next goes on to the next one.
func (t *trail) next() {
	t.want, t.passed = t.want[:0], 0
	if len(t.rest) > 0 {
		t.want = append(append(t.want, indexRows...), t.rest[0]...)
		t.rest = t.rest[1:]
	}
}

// follow looks at the key of an attempt; lost: the next one is far off, or there is none.
func (t *trail) follow(k []byte) (mine, lost bool) {
	order := bytes.Compare(t.want, k)
	for ; order < 0 && len(t.want) > 0; order = bytes.Compare(t.want, k) { // its row is damaged or lost
		t.next()
	}
	switch {
	case len(t.want) == 0:
		return false, true
	case order == 0:
		t.next()
		return true, false
	}
	t.passed++
	return false, t.passed > maxPassed
}
