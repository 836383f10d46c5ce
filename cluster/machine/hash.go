package machine

import (
	"crypto/sha256"
	"encoding/binary"

	"bsmtpd/spool"
)

// Hash returns a digest of all replicated records. Two replicas that have applied the same entries have the same
// digest.
func Hash(r spool.Reader) ([sha256.Size]byte, error) {
	h := sha256.New()
	var n [8]byte
	var err error
	write := func(b []byte) {
		binary.BigEndian.PutUint64(n[:], uint64(len(b)))
		h.Write(n[:])
		h.Write(b)
	}
	for k, v := range r.R.Scan([]byte{0}, []byte{0xff}, &err) {
		v, shared, cerr := r.Canonical(k, v)
		if cerr != nil {
			return [sha256.Size]byte{}, cerr
		}
		if shared {
			write(k)
			write(v)
		}
	}
	return [sha256.Size]byte(h.Sum(nil)), err
}
