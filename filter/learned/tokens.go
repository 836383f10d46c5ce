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
	MaxTokenBatch    = 10_000    // words in one Learn
	MaxSharedTokens  = 1_000_000 // different words of the provider, lessons among them
	MaxAccountTokens = 50_000    // and of an account
	changeLogSize    = 32        // that a copy may be behind without being made anew
	tokenTTLDays     = 400       // days since it was last taught
	singletonTTLDays = 60        // and of a word that was taught once
	day              = 24 * time.Hour
	maxTokenCount    = 1 << 30
)

// Token is a feature of messages, with how many of them were spam and ham.
type Token struct {
	Feature   uint64
	Spam, Ham uint32
}

// Sample is what an account, or the provider (an empty Login), says of a message.
type Sample struct {
	Login  mail.Login `cbor:"1,keyasint,omitempty"`
	Tokens []uint64   `cbor:"2,keyasint"`           // all features of the message, in an order that stays
	Spam   bool       `cbor:"3,keyasint,omitempty"` // else it was wanted
	Undo   bool       `cbor:"4,keyasint,omitempty"` // that was taught, and is taken back

	// For the audit: who has said what of which message. Empty: nobody asks.
	By          string `cbor:"5,keyasint,omitempty"`
	Description string `cbor:"6,keyasint,omitempty"`
}

// id is the word that stands for the message.
func (s *Sample) id() uint64 {
	h := fnv.New64a()
	for _, feature := range s.Tokens {
		h.Write(binary.BigEndian.AppendUint64(nil, feature))
	}
	return h.Sum64()
}

// nextMarker is what the lesson's word is from now on, if it was another.
func (s *Sample) nextMarker(old Token) (Token, error) {
	next, label, oldCount := Token{Feature: old.Feature, Ham: 1}, "ham", old.Ham
	if s.Spam {
		next, label, oldCount = Token{Feature: old.Feature, Spam: 1}, "spam", old.Spam
	}
	if !s.Undo {
		return next, nil
	}
	if oldCount == 0 {
		scope := "everybody"
		if s.Login != sharedLogin {
			scope = "account " + string(s.Login)
		}
		return next, mail.Fail(mail.NotFound, fmt.Sprintf("nothing to undo: the message was not trained as %s for %s in the last %d days", label, scope, singletonTTLDays))
	}
	return Token{Feature: old.Feature}, nil
}

// Vocabulary is what there is of an account's words.
type Vocabulary struct {
	Tokens int    `cbor:"1,keyasint"`
	Seq    uint64 `cbor:"2,keyasint"` // of the last change
}

func tokenKey(login mail.Login, feature uint64) []byte {
	return binary.BigEndian.AppendUint64(recordKey(login, kindToken, ""), feature)
}

func changeKey(login mail.Login, seq uint64) []byte {
	return append(recordKey(login, kindTokenChange, ""), byte(seq%changeLogSize))
}

// encodeToken makes a row of what was taught of a word, and on which day it was last.
func encodeToken(tok Token, today uint64) []byte {
	b := binary.AppendUvarint(nil, uint64(tok.Spam))
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(tok.Ham)), today)
}

// decodeToken reads it; the zero word: it is none.
func decodeToken(feature uint64, b []byte) (tok Token, trainedDay uint64) {
	spam, n := binary.Uvarint(b)
	ham, m := binary.Uvarint(b[max(0, n):])
	trainedDay, l := binary.Uvarint(b[max(0, n)+max(0, m):])
	if n <= 0 || m <= 0 || l <= 0 || spam > maxTokenCount || ham > maxTokenCount {
		return Token{Feature: feature}, 0
	}
	return Token{Feature: feature, Spam: uint32(spam), Ham: uint32(ham)}, trainedDay
}

func dayOf(at mail.Time) uint64 { return uint64(max(0, at)) / uint64(day/time.Microsecond) }

// isTokenExpired reports whether a word was not taught for long.
func isTokenExpired(v []byte, now mail.Time) bool {
	tok, trainedDay := decodeToken(0, v)
	ttl := uint64(tokenTTLDays)
	if tok.Spam+tok.Ham <= 1 {
		ttl = singletonTTLDays
	}
	return dayOf(now) >= trainedDay+ttl
}

// getToken is a word's row as of now; one that is past its life counts no more, deleted or not.
func (w *writer) getToken(key []byte, feature uint64) (tok Token, trainedDay uint64, exists bool, err error) {
	v, err := w.tx.Get(key)
	if err != nil || v == nil || isTokenExpired(v, w.now) {
		return Token{Feature: feature}, 0, v != nil, err
	}
	tok, trainedDay = decodeToken(feature, v)
	return tok, trainedDay, true, nil
}

// isFull reports whether there is no room for another word. A tenth of it is for lessons alone.
func (w *writer) isFull(login mail.Login, voc *Vocabulary, isMarker bool) bool {
	ownLimit, totalLimit := MaxAccountTokens, int64(MaxTokens)
	if login == sharedLogin {
		ownLimit = MaxSharedTokens
	}
	if !isMarker {
		ownLimit, totalLimit = ownLimit-ownLimit/10, totalLimit-totalLimit/10
	}
	return voc.Tokens >= ownLimit || w.sizes.Tokens >= totalLimit
}

// train counts a message as what somebody says, and no more as what was said before.
func (w *writer) train(s Sample) error {
	if len(s.Tokens) == 0 {
		return nil
	}
	voc, _, err := getLenient[Vocabulary](w.tx, recordKey(s.Login, kindVocabulary, ""))
	if err != nil {
		return err
	}
	sampleID, today := s.id(), dayOf(w.now)
	old, last, exists, err := w.getToken(tokenKey(s.Login, sampleID), sampleID)
	if err != nil {
		return err
	}
	next, err := s.nextMarker(old)
	if err != nil || next == old && last == today {
		return err
	}
	if !exists && w.isFull(s.Login, &voc, true) {
		return mail.Fail(mail.Limit, fmt.Sprintf("too many messages were trained recently; try again when older samples expire, which takes %d days", singletonTTLDays))
	}
	spam, ham := int64(next.Spam)-int64(old.Spam), int64(next.Ham)-int64(old.Ham)
	var changed []Token
	for i, feature := range slices.Concat([]uint64{sampleID}, s.Tokens) {
		tok, written, err := w.addCounts(s.Login, &voc, feature, spam, ham, i == 0)
		if err != nil {
			return err
		}
		if written {
			changed = append(changed, tok)
		}
	}
	return w.logTokenChanges(s.Login, voc, changed)
}

// addCounts adds to what was taught of a word, today; false: there is no row to speak of.
func (w *writer) addCounts(login mail.Login, voc *Vocabulary, feature uint64, spam, ham int64, isMarker bool) (tok Token, written bool, err error) {
	key := tokenKey(login, feature)
	old, _, exists, err := w.getToken(key, feature)
	if err != nil {
		return old, false, err
	}
	tok = Token{feature, addClamped(old.Spam, spam), addClamped(old.Ham, ham)}
	switch empty := tok.Spam+tok.Ham == 0; {
	case !exists && (empty || w.isFull(login, voc, isMarker)):
		return old, false, nil
	case empty:
		voc.Tokens = max(0, voc.Tokens-1)
		return tok, true, w.delete(key, kindToken)
	case !exists:
		voc.Tokens++
	}
	return tok, true, w.put(key, kindToken, exists, encodeToken(tok, dayOf(w.now)))
}

// addClamped adds within what a count may be.
func addClamped(n uint32, delta int64) uint32 {
	return uint32(min(max(0, int64(n)+min(max(delta, -maxTokenCount), maxTokenCount)), maxTokenCount))
}

// logTokenChanges tells copies of words that are others now.
func (w *writer) logTokenChanges(login mail.Login, voc Vocabulary, tokens []Token) error {
	for chunk := range slices.Chunk(tokens, MaxTokenBatch) {
		voc.Seq++
		v := make([]byte, 0, len(chunk)*12)
		for _, tok := range chunk {
			v = binary.BigEndian.AppendUint64(v, tok.Feature)
			v = binary.AppendUvarint(binary.AppendUvarint(v, uint64(tok.Spam)), uint64(tok.Ham))
		}
		if err := w.tx.Set(changeKey(login, voc.Seq), v); err != nil {
			return err
		}
	}
	return w.tx.Set(recordKey(login, kindVocabulary, ""), kv.Encode(voc))
}

// decodeTokenChange gives the words of a change.
func decodeTokenChange(b []byte, fn func(Token)) error {
	for len(b) > 0 {
		if len(b) < 8 {
			return fmt.Errorf("truncated token update")
		}
		tok := Token{Feature: binary.BigEndian.Uint64(b)}
		spam, n := binary.Uvarint(b[8:])
		ham, m := binary.Uvarint(b[8+max(0, n):])
		if n <= 0 || m <= 0 {
			return fmt.Errorf("truncated token update")
		}
		tok.Spam, tok.Ham = uint32(spam), uint32(ham)
		fn(tok)
		b = b[8+n+m:]
	}
	return nil
}

// Vocabulary says how much an account, or the provider, has taught.
func (r Reader) Vocabulary(login mail.Login) (Vocabulary, error) {
	v, _, err := getLenient[Vocabulary](r.R, recordKey(login, kindVocabulary, ""))
	return v, err
}
