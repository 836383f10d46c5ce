package simtest

import (
	"hash/fnv"
	"math/rand/v2"
)

// randSource is a seed from which each named part of the simulation derives its own random stream. One part can
// then draw more numbers without affecting the others.
type randSource uint64

// stream returns the random stream for name, starting from its beginning.
func (s randSource) stream(name string) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(name))
	return rand.New(rand.NewPCG(uint64(s), h.Sum64()))
}
