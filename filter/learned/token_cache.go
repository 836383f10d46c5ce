package learned

import (
	"encoding/binary"
	"math/bits"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// TokenCache is a copy of what an account, or the provider, has taught, for quick look-ups. It is
// not safe for concurrent use with Follow. The zero value is of an account that taught nothing.
type TokenCache struct {
	seq   uint64
	size  int     // slots that are taken
	slots []Token // a power of two, at most three quarters taken; of no use: a Feature and two zeros
	used  []uint64
}

// Seq is the Vocabulary.Seq that w has come to.
func (c *TokenCache) Seq() uint64 { return c.seq }

// Sync brings w to what the rows say. It reads one row if nothing has changed.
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
	// The rows may have changed in the meantime, and so much that others stood in these.
	if latest, err := r.Vocabulary(login); err != nil || latest.Seq-c.seq > changeLogSize {
		return c.load(r, login)
	}
	c.seq = voc.Seq
	return nil
}

// load makes the copy anew.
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

// Bytes is the memory that the copy takes.
func (c *TokenCache) Bytes() int { return len(c.slots)*16 + len(c.used)*8 }

// Count gives what was taught of a word.
func (c *TokenCache) Count(feature uint64) (spam, ham uint32) {
	if len(c.slots) == 0 {
		return 0, 0
	}
	s := &c.slots[c.findSlot(feature)]
	return s.Spam, s.Ham
}

// findSlot is where a word stands, or would.
func (c *TokenCache) findSlot(feature uint64) uint64 {
	mask := uint64(len(c.slots) - 1)
	// Features may be hashes whose lower half is empty.
	i := (feature * 0x9e3779b97f4a7c15) >> (64 - bits.Len64(mask)) & mask
	for c.isUsed(i) && c.slots[i].Feature != feature {
		i = (i + 1) & mask
	}
	return i
}

func (c *TokenCache) isUsed(i uint64) bool { return c.used[i/64]&(1<<(i%64)) != 0 }

// set puts a word as it is now; a forgotten one stands there with two zeros.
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

// grow makes room for so many words, and some more.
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
