package learned

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// A mailbox is trained by its user's moves into and out of Junk. Its tokens are stored under the mailbox's login. An
// account's own mailbox has the account's login, so MailboxTokens keeps the two sets of tokens apart.

// Moves add no sample beyond these percentages of MaxAccountTokens and MaxTokens. Wanted mail has more room, so that users
// can still correct the filter. The rest is left for the training by customers and the provider.
const (
	spamMovePercent = 60
	hamMovePercent  = 70
)

// The results of Reader.MoveLimit.
const (
	MailboxLimit = "mailbox"
	ClusterLimit = "cluster"
)

// MoveLimit returns the limit that keeps a mailbox's moves from training new messages with a label, or "" if there is room.
func (r Reader) MoveLimit(login mail.Login, spam bool) (string, error) {
	voc, err := r.Vocabulary(login)
	if err != nil {
		return "", err
	}
	sizes, err := r.Sizes()
	return moveLimit(voc, sizes.Tokens, spam), err
}

func moveLimit(voc Vocabulary, clusterTokens int64, spam bool) string {
	percent := hamMovePercent
	if spam {
		percent = spamMovePercent
	}
	switch {
	case clusterTokens >= int64(MaxTokens/100*percent):
		return ClusterLimit
	case voc.Tokens >= MaxAccountTokens/100*percent:
		return MailboxLimit
	}
	return ""
}

// mailboxMask distinguishes a mailbox's features from an account's. It is stored and must not change.
const mailboxMask = 0x6d61696c626f7821

// MailboxTokens returns the features under which a mailbox counts the tokens of a message, and the feature of the
// message's marker.
func MailboxTokens(tokens []uint64) (features []uint64, marker uint64) {
	s := Sample{Tokens: make([]uint64, len(tokens))}
	for i, token := range tokens {
		s.Tokens[i] = token ^ mailboxMask
	}
	return s.Tokens, s.id()
}

// LearnMoves is the command that trains a mailbox on messages that were moved into or out of its Junk folder.
type LearnMoves struct {
	Login    mail.Login       `cbor:"1,keyasint"`
	Folder   folders.FolderID `cbor:"2,keyasint"`           // the destination
	Spam     bool             `cbor:"3,keyasint,omitempty"` // the destination is Junk
	Messages []MovedMessage   `cbor:"4,keyasint"`
}

// MovedMessage is one message of LearnMoves.
type MovedMessage struct {
	UID    folders.UID `cbor:"1,keyasint,omitempty"` // in the destination; 0 if the move may only undo training
	Tokens []uint64    `cbor:"2,keyasint"`           // as in Sample
}

// NoResult implements command.WithoutResult.
func (LearnMoves) NoResult() {}

// Apply undoes each message's training if it has the opposite label. Otherwise it trains the message, but only if that
// is still in the destination folder. A delayed command therefore cannot label a message that has been moved back.
func (c LearnMoves) Apply(tx kv.Tx, now mail.Time) error {
	tokens := 0
	for _, m := range c.Messages {
		tokens += len(m.Tokens)
	}
	if c.Login == sharedLogin || tokens > MaxTokenBatch {
		return mail.Failf(mail.Invalid, "training by moves needs a mailbox and at most %d tokens", MaxTokenBatch)
	}
	w, err := newWriter(tx, now)
	if err != nil {
		return err
	}
	for _, m := range c.Messages {
		if err := w.trainMoved(&c, m); err != nil {
			return err
		}
	}
	return w.flush()
}

func (w *writer) trainMoved(c *LearnMoves, m MovedMessage) error {
	features, marker := MailboxTokens(m.Tokens)
	old, _, _, err := w.getToken(tokenKey(c.Login, marker), marker)
	if err != nil {
		return err
	}
	if c.Spam && old.Ham > 0 || !c.Spam && old.Spam > 0 {
		return w.train(Sample{Login: c.Login, Tokens: features, Spam: !c.Spam, Undo: true})
	}
	if _, present, err := (folders.Reader{R: w.tx}).Entry(c.Login, c.Folder, m.UID); err != nil || !present {
		return err
	}
	vocKey := recordKey(c.Login, kindVocabulary, "")
	voc, _, err := getLenient[Vocabulary](w.tx, vocKey)
	if err != nil || old.Spam+old.Ham == 0 && moveLimit(voc, w.sizes.Tokens, c.Spam) != "" {
		return err
	}
	if voc.Seq == 0 { // start far ahead of any TokenCache of a former mailbox with this login, so that it is reloaded
		voc.Seq = uint64(max(0, w.now))
		if err := w.tx.Set(vocKey, kv.Encode(voc)); err != nil {
			return err
		}
	}
	return w.train(Sample{Login: c.Login, Tokens: features, Spam: c.Spam})
}
