package learned

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The classifier's words are known by a hash of theirs. The provider's are for all accounts,
// and each account may have some of its own.
//
// A look-up asks for hundreds of them, which as rows would take longer than all the rest of a
// message. So it goes by a copy in memory (Words). That finds out with one read whether
// something has changed, and takes over the last changes from rows that hold them again.
//
// A lesson is a word, too: the hash of all marks of its message, with one spam or one ham. So a
// message counts once, however often it is taught and on whichever node, and only what was taught
// is taken back. It is forgotten with the words that no other message had: until then each of
// them has its count.

// Limits of what is taught.
const (
	MaxLesson       = 10_000    // words in one Learn
	MaxWordsShared  = 1_000_000 // different words of the provider, lessons among them
	MaxWordsAccount = 50_000    // and of an account
	changes         = 32        // that a copy may be behind without being made anew
	wordLife        = 400       // days since it was last taught
	wordLifeOnce    = 60        // and of a word that was taught once
	day             = 24 * time.Hour
	saturated       = 1 << 30
)

// Word is a feature of messages, with how many of them were spam and ham.
type Word struct {
	Feature   uint64
	Spam, Ham uint32
}

// Taught is what an account, or the provider (an empty Login), says of a message.
type Taught struct {
	Login mail.Login `cbor:"1,keyasint,omitempty"`
	Marks []uint64   `cbor:"2,keyasint"`           // all features of the message, in an order that stays
	Spam  bool       `cbor:"3,keyasint,omitempty"` // else it was wanted
	Back  bool       `cbor:"4,keyasint,omitempty"` // that was taught, and is taken back

	// For the audit: who has said what of which message. Empty: nobody asks.
	By   string `cbor:"5,keyasint,omitempty"`
	Said string `cbor:"6,keyasint,omitempty"`
}

// lesson is the word that stands for the message.
func (t *Taught) lesson() uint64 {
	h := fnv.New64a()
	for _, m := range t.Marks {
		h.Write(binary.BigEndian.AppendUint64(nil, m))
	}
	return h.Sum64()
}

// says is what the lesson's word is from now on, if it was another.
func (t *Taught) says(was Word) (Word, error) {
	is, said, before := Word{Feature: was.Feature, Ham: 1}, "ham", was.Ham
	if t.Spam {
		is, said, before = Word{Feature: was.Feature, Spam: 1}, "spam", was.Spam
	}
	if !t.Back {
		return is, nil
	}
	if before == 0 {
		whose := "everybody"
		if t.Login != shared {
			whose = "account " + string(t.Login)
		}
		return is, mail.Fail(mail.NotFound, fmt.Sprintf("nothing to undo: the message was not trained as %s for %s in the last %d days", said, whose, wordLifeOnce))
	}
	return Word{Feature: was.Feature}, nil
}

// Vocabulary is what there is of an account's words.
type Vocabulary struct {
	Words int    `cbor:"1,keyasint"`
	Seq   uint64 `cbor:"2,keyasint"` // of the last change
}

func wordKey(login mail.Login, feature uint64) []byte {
	return binary.BigEndian.AppendUint64(keyOf(login, wordRow, ""), feature)
}

func changeKey(login mail.Login, seq uint64) []byte {
	return append(keyOf(login, changeRow, ""), byte(seq%changes))
}

// packWord makes a row of what was taught of a word, and on which day it was last.
func packWord(w Word, today uint64) []byte {
	b := binary.AppendUvarint(nil, uint64(w.Spam))
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(w.Ham)), today)
}

// unpackWord reads it; the zero word: it is none.
func unpackWord(feature uint64, b []byte) (w Word, taught uint64) {
	spam, n := binary.Uvarint(b)
	ham, m := binary.Uvarint(b[max(0, n):])
	taught, l := binary.Uvarint(b[max(0, n)+max(0, m):])
	if n <= 0 || m <= 0 || l <= 0 || spam > saturated || ham > saturated {
		return Word{Feature: feature}, 0
	}
	return Word{Feature: feature, Spam: uint32(spam), Ham: uint32(ham)}, taught
}

func dayOf(t mail.Time) uint64 { return uint64(max(0, t)) / uint64(day/time.Microsecond) }

// wordDead reports whether a word was not taught for long.
func wordDead(v []byte, now mail.Time) bool {
	w, taught := unpackWord(0, v)
	life := uint64(wordLife)
	if w.Spam+w.Ham <= 1 {
		life = wordLifeOnce
	}
	return dayOf(now) >= taught+life
}

// word is a word's row as of now; one that is past its life counts no more, deleted or not.
func (b *book) word(key []byte, feature uint64) (w Word, taught uint64, there bool, err error) {
	v, err := b.tx.Get(key)
	if err != nil || v == nil || wordDead(v, b.now) {
		return Word{Feature: feature}, 0, v != nil, err
	}
	w, taught = unpackWord(feature, v)
	return w, taught, true, nil
}

// full reports whether there is no room for another word. A tenth of it is for lessons alone.
func (b *book) full(login mail.Login, voc *Vocabulary, lesson bool) bool {
	own, all := MaxWordsAccount, int64(MaxWords)
	if login == shared {
		own = MaxWordsShared
	}
	if !lesson {
		own, all = own-own/10, all-all/10
	}
	return voc.Words >= own || b.sizes.Words >= all
}

// taught counts a message as what somebody says, and no more as what was said before.
func (b *book) taught(t Taught) error {
	if len(t.Marks) == 0 {
		return nil
	}
	voc, _, err := hint[Vocabulary](b.tx, keyOf(t.Login, vocabularyRow, ""))
	if err != nil {
		return err
	}
	lesson, today := t.lesson(), dayOf(b.now)
	was, last, there, err := b.word(wordKey(t.Login, lesson), lesson)
	if err != nil {
		return err
	}
	is, err := t.says(was)
	if err != nil || is == was && last == today {
		return err
	}
	if !there && b.full(t.Login, &voc, true) {
		return mail.Fail(mail.Limit, fmt.Sprintf("too many messages were trained recently; try again when older samples expire, which takes %d days", wordLifeOnce))
	}
	spam, ham := int64(is.Spam)-int64(was.Spam), int64(is.Ham)-int64(was.Ham)
	var changed []Word
	for i, m := range slices.Concat([]uint64{lesson}, t.Marks) {
		w, kept, err := b.count(t.Login, &voc, m, spam, ham, i == 0)
		if err != nil {
			return err
		}
		if kept {
			changed = append(changed, w)
		}
	}
	return b.changeWords(t.Login, voc, changed)
}

// count adds to what was taught of a word, today; false: there is no row to speak of.
func (b *book) count(login mail.Login, voc *Vocabulary, feature uint64, spam, ham int64, lesson bool) (w Word, kept bool, err error) {
	key := wordKey(login, feature)
	was, _, there, err := b.word(key, feature)
	if err != nil {
		return was, false, err
	}
	w = Word{feature, more(was.Spam, spam), more(was.Ham, ham)}
	switch none := w.Spam+w.Ham == 0; {
	case !there && (none || b.full(login, voc, lesson)):
		return was, false, nil
	case none:
		voc.Words = max(0, voc.Words-1)
		return w, true, b.drop(key, wordRow)
	case !there:
		voc.Words++
	}
	return w, true, b.put(key, wordRow, there, packWord(w, dayOf(b.now)))
}

// more adds within what a count may be.
func more(n uint32, by int64) uint32 {
	return uint32(min(max(0, int64(n)+min(max(by, -saturated), saturated)), saturated))
}

// changeWords tells copies of words that are others now.
func (b *book) changeWords(login mail.Login, voc Vocabulary, words []Word) error {
	for part := range slices.Chunk(words, MaxLesson) {
		voc.Seq++
		v := make([]byte, 0, len(part)*12)
		for _, w := range part {
			v = binary.BigEndian.AppendUint64(v, w.Feature)
			v = binary.AppendUvarint(binary.AppendUvarint(v, uint64(w.Spam)), uint64(w.Ham))
		}
		if err := b.tx.Set(changeKey(login, voc.Seq), v); err != nil {
			return err
		}
	}
	return b.tx.Set(keyOf(login, vocabularyRow, ""), kv.Encode(voc))
}

// unpackChange gives the words of a change.
func unpackChange(b []byte, take func(Word)) error {
	for len(b) > 0 {
		if len(b) < 8 {
			return fmt.Errorf("truncated token update")
		}
		w := Word{Feature: binary.BigEndian.Uint64(b)}
		spam, n := binary.Uvarint(b[8:])
		ham, m := binary.Uvarint(b[8+max(0, n):])
		if n <= 0 || m <= 0 {
			return fmt.Errorf("truncated token update")
		}
		w.Spam, w.Ham = uint32(spam), uint32(ham)
		take(w)
		b = b[8+n+m:]
	}
	return nil
}

// Vocabulary says how much an account, or the provider, has taught.
func (r Reader) Vocabulary(login mail.Login) (Vocabulary, error) {
	v, _, err := hint[Vocabulary](r.R, keyOf(login, vocabularyRow, ""))
	return v, err
}
