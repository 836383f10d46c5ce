package learned

import (
	"encoding/binary"
	"math/bits"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Words is a copy of what an account, or the provider, has taught, for quick look-ups. It is
// not safe for concurrent use with Follow. The zero value is of an account that taught nothing.
type Words struct {
	seq   uint64
	words int    // slots that are taken
	slots []Word // a power of two, at most three quarters taken; of no use: a Feature and two zeros
	used  []uint64
}

// Seq is the Vocabulary.Seq that w has come to.
func (w *Words) Seq() uint64 { return w.seq }

// Follow brings w to what the rows say. It reads one row if nothing has changed.
func (w *Words) Follow(r Reader, login mail.Login) error {
	voc, err := r.Vocabulary(login)
	if err != nil || voc.Seq == w.seq {
		return err
	}
	if voc.Seq < w.seq || voc.Seq-w.seq >= changes || w.slots == nil {
		return w.load(r, login)
	}
	for seq := w.seq + 1; seq <= voc.Seq; seq++ {
		v, err := r.R.Get(changeKey(login, seq))
		if err != nil {
			return err
		}
		if unpackChange(v, w.set) != nil {
			return w.load(r, login)
		}
	}
	// The rows may have changed in the meantime, and so much that others stood in these.
	if now, err := r.Vocabulary(login); err != nil || now.Seq-w.seq > changes {
		return w.load(r, login)
	}
	w.seq = voc.Seq
	return nil
}

// load makes the copy anew.
func (w *Words) load(r Reader, login mail.Login) error {
	voc, err := r.Vocabulary(login)
	if err != nil {
		return err
	}
	*w = Words{seq: voc.Seq}
	w.grow(voc.Words)
	prefix := keyOf(login, wordRow, "")
	for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		if len(k) == len(prefix)+8 {
			word, _ := unpackWord(binary.BigEndian.Uint64(k[len(prefix):]), v)
			w.set(word)
		}
	}
	if err != nil {
		*w = Words{}
	}
	return err
}

// Bytes is the memory that the copy takes.
func (w *Words) Bytes() int { return len(w.slots)*16 + len(w.used)*8 }

// Count gives what was taught of a word.
func (w *Words) Count(feature uint64) (spam, ham uint32) {
	if len(w.slots) == 0 {
		return 0, 0
	}
	s := &w.slots[w.place(feature)]
	return s.Spam, s.Ham
}

// place is where a word stands, or would.
func (w *Words) place(feature uint64) uint64 {
	mask := uint64(len(w.slots) - 1)
	// Features may be hashes whose lower half is empty.
	i := (feature * 0x9e3779b97f4a7c15) >> (64 - bits.Len64(mask)) & mask
	for w.taken(i) && w.slots[i].Feature != feature {
		i = (i + 1) & mask
	}
	return i
}

func (w *Words) taken(i uint64) bool { return w.used[i/64]&(1<<(i%64)) != 0 }

// set puts a word as it is now; a forgotten one stands there with two zeros.
func (w *Words) set(word Word) {
	if (w.words+1)*4 > len(w.slots)*3 {
		w.grow(w.words + 1)
	}
	i := w.place(word.Feature)
	if !w.taken(i) {
		w.words++
		w.used[i/64] |= 1 << (i % 64)
	}
	w.slots[i] = word
}

// grow makes room for so many words, and some more.
func (w *Words) grow(words int) {
	old, used := w.slots, w.used
	n := max(64, 1<<bits.Len(uint(words*3/2)))
	w.slots, w.used, w.words = make([]Word, n), make([]uint64, n/64), 0
	for i := range old {
		if used[i/64]&(1<<(i%64)) != 0 && old[i].Spam+old[i].Ham > 0 {
			w.set(old[i])
		}
	}
}
