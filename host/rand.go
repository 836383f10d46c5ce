package host

import (
	"encoding/binary"
	"io"
	"math/rand/v2"
)

// RandReader returns an io.Reader that reads random bytes from r. Like r, it is not safe for concurrent use.
func RandReader(r *rand.Rand) io.Reader { return randReader{r} }

type randReader struct{ r *rand.Rand }

// Read never fails and always fills p.
func (rr randReader) Read(p []byte) (int, error) {
	n := len(p)
	for len(p) >= 8 {
		binary.LittleEndian.PutUint64(p, rr.r.Uint64())
		p = p[8:]
	}
	if len(p) > 0 {
		var last [8]byte
		binary.LittleEndian.PutUint64(last[:], rr.r.Uint64())
		copy(p, last[:])
	}
	return n, nil
}
