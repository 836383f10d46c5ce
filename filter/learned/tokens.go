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

// Classifier tokens are identified by a hash. The provider's tokens apply to all accounts, and each account can
// have its own.
//
// Classifying a message looks up hundreds of tokens, which from the state store would take longer than all other
// processing. Lookups therefore use a TokenCache. It detects changes with one read, and catches up from a change
// log of recent updates.
//
// Each training sample is also stored as a marker token: the hash of all of the message's tokens, with a count of
// one spam or one ham. A message thus counts once, however often and on whichever node it is trained, and only
// actual training can be undone. The marker expires together with the tokens unique to its message, so all of the
// message's counts exist as long as the marker does.

// Limits on training data.
const (
	MaxTokenBatch    = 10_000    // tokens per Learn command
	MaxSharedTokens  = 1_000_000 // distinct tokens of the provider, including markers
	MaxAccountTokens = 50_000    // the same per account
	changeLogSize    = 32        // a TokenCache this many changes behind is reloaded
	tokenTTLDays     = 400       // days since the token was last trained
	singletonTTLDays = 60        // the same for a token trained only once
	day              = 24 * time.Hour
	maxTokenCount    = 1 << 30
)

// Token is a message feature with the number of spam and ham samples that contained it.
type Token struct {
	Feature   uint64
	Spam, Ham uint32
}

// Sample is a message labeled as spam or ham by an account or, if Login is empty, by the provider.
type Sample struct {
	Login  mail.Login `cbor:"1,keyasint,omitempty"`
	Tokens []uint64   `cbor:"2,keyasint"`           // all features of the message, in a deterministic order
	Spam   bool       `cbor:"3,keyasint,omitempty"` // false for ham
	Undo   bool       `cbor:"4,keyasint,omitempty"` // reverses earlier training with this label

	// For the audit log: who trained which message, and as what. They are empty if no audit record is needed.
	By          string `cbor:"5,keyasint,omitempty"`
	Description string `cbor:"6,keyasint,omitempty"`
}

// id returns the feature of the sample's marker token.
func (s *Sample) id() uint64 {
	h := fnv.New64a()
	for _, feature := range s.Tokens {
		h.Write(binary.BigEndian.AppendUint64(nil, feature))
	}
	return h.Sum64()
}

// nextMarker returns the marker token after applying s to the current marker old.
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
		return next, mail.Failf(mail.NotFound, "nothing to undo: the message was not trained as %s for %s in the last %d days", label, scope, singletonTTLDays)
	}
	return Token{Feature: old.Feature}, nil
}

// Vocabulary summarizes an account's training tokens.
type Vocabulary struct {
	Tokens int    `cbor:"1,keyasint"`
	Seq    uint64 `cbor:"2,keyasint"` // sequence number of the last change
}

func tokenKey(login mail.Login, feature uint64) []byte {
	return binary.BigEndian.AppendUint64(recordKey(login, kindToken, ""), feature)
}

func changeKey(login mail.Login, seq uint64) []byte {
	return append(recordKey(login, kindTokenChange, ""), byte(seq%changeLogSize))
}

// encodeToken encodes a token's counts and the day on which it was last trained.
func encodeToken(tok Token, today uint64) []byte {
	b := binary.AppendUvarint(nil, uint64(tok.Spam))
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(tok.Ham)), today)
}

// decodeToken decodes a token record. A malformed record yields zero counts.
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

// isTokenExpired reports whether a token has not been trained within its lifetime.
func isTokenExpired(v []byte, now mail.Time) bool {
	tok, trainedDay := decodeToken(0, v)
	ttl := uint64(tokenTTLDays)
	if tok.Spam+tok.Ham <= 1 {
		ttl = singletonTTLDays
	}
	return dayOf(now) >= trainedDay+ttl
}

// getToken reads a token. An expired token has zero counts, even if its record still exists.
func (w *writer) getToken(key []byte, feature uint64) (tok Token, trainedDay uint64, exists bool, err error) {
	v, err := w.tx.Get(key)
	if err != nil || v == nil || isTokenExpired(v, w.now) {
		return Token{Feature: feature}, 0, v != nil, err
	}
	tok, trainedDay = decodeToken(feature, v)
	return tok, trainedDay, true, nil
}

// isFull reports whether a token limit has been reached. A tenth of each limit is reserved for markers.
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

// train applies a sample, replacing any earlier label of the same message.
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
		return mail.Failf(mail.Limit, "too many messages were trained recently; try again when older samples expire, which takes %d days", singletonTTLDays)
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

// addCounts adjusts a token's counts and marks it as trained today. written is false if no record was changed.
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

// addClamped returns n+delta, clamped to the range 0 to maxTokenCount.
func addClamped(n uint32, delta int64) uint32 {
	return uint32(min(max(0, int64(n)+min(max(delta, -maxTokenCount), maxTokenCount)), maxTokenCount))
}

// logTokenChanges appends changed tokens to the change log for TokenCache, and stores the updated voc.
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

// decodeTokenChange calls fn for each token in a change log record.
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

// Vocabulary returns the token summary of an account or, if login is empty, of the provider.
func (r Reader) Vocabulary(login mail.Login) (Vocabulary, error) {
	v, _, err := getLenient[Vocabulary](r.R, recordKey(login, kindVocabulary, ""))
	return v, err
}
