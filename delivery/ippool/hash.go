package ippool

import (
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
)

// hashUniform gives a number between 0 and 1, without either, that is always the same for the same words.
func hashUniform(a netip.Addr, domain, sender string) float64 {
	sum := sha256.Sum256([]byte(a.String() + "\x00" + domain + "\x00" + sender))
	return (float64(binary.BigEndian.Uint64(sum[:])>>11) + 0.5) / (1 << 53)
}
