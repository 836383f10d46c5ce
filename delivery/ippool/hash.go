package ippool

import (
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
)

// hashUniform hashes its arguments to a uniformly distributed number in the open interval (0, 1).
func hashUniform(a netip.Addr, domain, sender string) float64 {
	sum := sha256.Sum256([]byte(a.String() + "\x00" + domain + "\x00" + sender))
	return (float64(binary.BigEndian.Uint64(sum[:])>>11) + 0.5) / (1 << 53)
}
