package learned

import (
	"encoding/binary"
	"math/bits"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// TokenCache is an in-memory hash table of the training tokens of an account or the provider. Sync must not run
// concurrently with any other method. The zero value is an empty cache.
type TokenCache struct {
	seq   uint64
	size  int     // occupied slots
	slots []Token // length is a power of two, at most 3/4 full; a deleted token has zero counts
	used  []uint64
}

// Seq returns the Vocabulary.Seq to which c is synchronized.
func (c *TokenCache) Seq() uint64 { return c.seq }

// Sync updates c from the state store. It reads only one record if nothing has changed.
func (c *TokenCache) Sync(r Reader, login mail.Login) error {
	voc, err := r.Vocabulary(login)
	if err != nil || voc.Seq == c.seq {
		return err
	}
	if voc.Seq < c.seq || voc.Seq-c.seq >= changeLogSize || c.slots == nil {
		return c.load(r, login)
	}
	for seq := c.seq + 1; seq <= voc.Seq; seq++ {
		v, err := r.R.Get(changeKey(login, seq))
		if err != nil {
			return err
		}
		if decodeTokenChange(v, c.set) != nil {
			return c.load(r, login)
		}
	}
	// The change log may have wrapped around while it was being read.
	if latest, err := r.Vocabulary(login); err != nil || latest.Seq-c.seq > changeLogSize {
		return c.load(r, login)
	}
	c.seq = voc.Seq
	return nil
}

// load rebuilds the cache from the token records.
func (c *TokenCache) load(r Reader, login mail.Login) error {
	voc, err := r.Vocabulary(login)
	if err != nil {
		return err
	}
	*c = TokenCache{seq: voc.Seq}
	c.grow(voc.Tokens)
	prefix := recordKey(login, kindToken, "")
	for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		if len(k) == len(prefix)+8 {
			tok, _ := decodeToken(binary.BigEndian.Uint64(k[len(prefix):]), v)
			c.set(tok)
		}
	}
	if err != nil {
		*c = TokenCache{}
	}
	return err
}

// Bytes returns the memory used by the cache.
func (c *TokenCache) Bytes() int { return len(c.slots)*16 + len(c.used)*8 }

// Count returns the training counts of a feature.
func (c *TokenCache) Count(feature uint64) (spam, ham uint32) {
	if len(c.slots) == 0 {
		return 0, 0
	}
	s := &c.slots[c.findSlot(feature)]
	return s.Spam, s.Ham
}

// findSlot returns the index of the feature's slot, or of the free slot where it belongs.
func (c *TokenCache) findSlot(feature uint64) uint64 {
	mask := uint64(len(c.slots) - 1)
	// Mix the bits, because the lower half of a feature may be zero.
	i := (feature * 0x9e3779b97f4a7c15) >> (64 - bits.Len64(mask)) & mask
	for c.isUsed(i) && c.slots[i].Feature != feature {
		i = (i + 1) & mask
	}
	return i
}

func (c *TokenCache) isUsed(i uint64) bool { return c.used[i/64]&(1<<(i%64)) != 0 }

// set inserts or updates a token. A deleted token keeps its slot, with zero counts.
func (c *TokenCache) set(tok Token) {
	if (c.size+1)*4 > len(c.slots)*3 {
		c.grow(c.size + 1)
	}
	i := c.findSlot(tok.Feature)
	if !c.isUsed(i) {
		c.size++
		c.used[i/64] |= 1 << (i % 64)
	}
	c.slots[i] = tok
}

// grow rehashes the table with spare capacity beyond size tokens, dropping deleted ones.
func (c *TokenCache) grow(size int) {
	old, used := c.slots, c.used
	n := max(64, 1<<bits.Len(uint(size*3/2)))
	c.slots, c.used, c.size = make([]Token, n), make([]uint64, n/64), 0
	for i := range old {
		if used[i/64]&(1<<(i%64)) != 0 && old[i].Spam+old[i].Ham > 0 {
			c.set(old[i])
		}
	}
}
