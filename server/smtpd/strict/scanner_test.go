package strict

import (
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
)

// checkMatchesBytewiseScan compares scanning in pieces of pieceSize with scanning single octets. The latter never
// has a whole line, so it never uses the fast path.
func checkMatchesBytewiseScan(t *testing.T, text []byte, s dataScanner, pieceSize int) {
	t.Helper()
	type result struct {
		n, lines       int
		size           int64
		end, irregular bool
		fault          *Fault
	}
	scanAll := func(s dataScanner, pieceSize int) (r result) {
		for r.n < len(text) && !r.end {
			n, end := s.scan(text[r.n:min(len(text), r.n+pieceSize)])
			r.n, r.end, r.irregular = r.n+n, end, r.irregular || s.needsNormalizing
		}
		r.lines, r.size, r.fault = s.lines, s.size, s.fault
		if r.fault != nil { // two faults in one line may be found in either order, and the data is discarded
			r.fault, r.irregular = &Fault{}, false
		}
		return r
	}
	if got, want := scanAll(s, pieceSize), scanAll(s, 1); !reflect.DeepEqual(got, want) {
		t.Fatalf("%q by %+v in pieces of %d: %+v, and by octets %+v", text, s, pieceSize, got, want)
	}
}

// Predicting the line length must not skip short lines of the same total length, the end-of-data marker or
// irregular octets.
func TestNothingHidesAmongLinesOfOneLength(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	odd := []string{"a\r\n.\r\n", "\r\n..\r\n", "ab\nc\r\n", "a\rbc\r\n", "a\x00bc\r\n", ".abc\r\n", "abcde\n", "\r\n", "abcdefghijkl\r\n", ".\r\n", "a\n.\r\r\n"}
	for range 5000 {
		var text strings.Builder
		for range rng.IntN(5) {
			text.WriteString(strings.Repeat("abcd\r\n", rng.IntN(8)) + odd[rng.IntN(len(odd))])
		}
		s := dataScanner{dotStuffed: rng.IntN(4) > 0, lenient: rng.IntN(2) > 0, maxLine: rng.IntN(2) * (3 + rng.IntN(10)), maxSize: 20 + rng.Int64N(300), atLineStart: true}
		checkMatchesBytewiseScan(t, []byte(text.String()), s, 2+rng.IntN(200))
	}
}
