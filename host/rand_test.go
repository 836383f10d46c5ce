package host

import (
	"bytes"
	"io"
	"math/rand/v2"
	"testing"
)

func TestRandReaderFollowsItsSource(t *testing.T) {
	generate := func() []byte {
		r := RandReader(rand.New(rand.NewPCG(1, 2)))
		out := make([]byte, 0, 100)
		for _, n := range []int{0, 1, 8, 13, 32} {
			b := make([]byte, n)
			if _, err := io.ReadFull(r, b); err != nil {
				t.Fatal(err)
			}
			if n > 4 && bytes.Equal(b[n-4:], make([]byte, 4)) {
				t.Errorf("of %d bytes the last were not drawn", n)
			}
			out = append(out, b...)
		}
		return out
	}
	if one, two := generate(), generate(); !bytes.Equal(one, two) {
		t.Error("the same stream gave other bytes")
	}
	one, two := make([]byte, 32), make([]byte, 32)
	io.ReadFull(RandReader(System().Rand("a")), one)
	io.ReadFull(RandReader(System().Rand("a")), two)
	if bytes.Equal(one, two) {
		t.Error("the system gives the same bytes twice")
	}
}
