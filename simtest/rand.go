package simtest

import (
	"hash/fnv"
	"math/rand/v2"
)

// randSource gives every named part of the world its own stream, so that one part
// that draws more does not change what another gets.
type randSource uint64

// stream is the stream of a name.
func (s randSource) stream(name string) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(name))
	return rand.New(rand.NewPCG(uint64(s), h.Sum64()))
}
