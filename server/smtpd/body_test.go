package smtpd

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"bsmtpd/server/intake"
)

func openBody(t *testing.T, pool *bodyPool, data []byte) (*body, intake.Lender) {
	b := &body{pool: pool, memoryLimit: 1 << 30, spillAt: 1 << 30}
	if r := b.write(data); r != nil {
		t.Fatal(r)
	}
	return b, b.reader().(intake.Lender)
}

func TestLendReturnsTheMessageInOrder(t *testing.T) {
	data := make([]byte, 3*chunkBytes)
	rand.NewChaCha8([32]byte{}).Read(data)
	for _, first := range []int{0, 1, chunkBytes - 1, chunkBytes, 2*chunkBytes + 1, len(data)} {
		_, lender := openBody(t, &bodyPool{}, data)
		var got []byte
		for _, n := range []int{first, len(data) - first} {
			pieces, _, err := lender.Lend(n)
			check(t, err)
			got = append(got, bytes.Join(pieces, nil)...)
		}
		if !bytes.Equal(got, data) {
			t.Errorf("split at %d: the pieces differ from the message", first)
		}
		if _, _, err := lender.Lend(1); err == nil {
			t.Errorf("split at %d: Lend succeeded past the end", first)
		}
	}
}

// A proposal that has timed out may still be committed. Its data must not turn into another client's message.
func TestUnreleasedChunksAreNotReused(t *testing.T) {
	pool, first := &bodyPool{}, bytes.Repeat([]byte("a"), 8*chunkBytes)
	b, lender := openBody(t, pool, first)
	pieces, _, err := lender.Lend(len(first))
	check(t, err)
	if b.close(); pool.totalBytes() != 0 {
		t.Errorf("%d bytes still count as used", pool.totalBytes())
	}
	openBody(t, pool, bytes.Repeat([]byte("b"), len(first)))
	if !bytes.Equal(bytes.Join(pieces, nil), first) {
		t.Error("the next message overwrote the lent data")
	}
}
