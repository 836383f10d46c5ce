package inbox

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxRecipientsPerDay is the number of recipients to whom the holders of an address's links can send in any 24 hours.
const MaxRecipientsPerDay = 100

// Submission identifies a message that the holder of a link sends. The command that stores the message carries it.
type Submission struct {
	Login      mail.Login `cbor:"1,keyasint"`
	LinkID     string     `cbor:"2,keyasint"`
	Recipients int        `cbor:"3,keyasint"` // as the author named them, local or remote; a group counts once
}

// sentLog lists an address's messages of the last day, oldest first.
type sentLog struct {
	Messages []sentMessage `cbor:"1,keyasint"`
}

type sentMessage struct {
	At         mail.Time `cbor:"1,keyasint"`
	Recipients int       `cbor:"2,keyasint"`
}

var sentTable = kv.Table[sentLog]{Prefix: sentPrefix, DecodeError: damagedRecord}

// dropOld removes the messages that no longer count.
func (l *sentLog) dropOld(now mail.Time) {
	l.Messages = slices.DeleteFunc(l.Messages, func(m sentMessage) bool { return now.Sub(m.At) >= day })
}

// Charge counts the recipients against MaxRecipientsPerDay. The count belongs to the address, so a new link does not
// reset it. Charge returns ErrEnded, or an error with mail.CodeInboxSendLimit.
func (s *Submission) Charge(tx kv.Tx, now mail.Time) error {
	key, sent, err := s.addToLog(tx, now)
	if err != nil {
		return err
	}
	return sentTable.Put(tx, key, sent)
}

// CheckLimit returns the error that Charge would return, and charges nothing.
func (r Reader) CheckLimit(s *Submission, now mail.Time) error {
	_, _, err := s.addToLog(r.R, now)
	return err
}

// addToLog returns the log of the sender's address with the message added, and its key.
func (s *Submission) addToLog(r kv.Reader, now mail.Time) (key []byte, sent sentLog, err error) {
	link, err := Reader{r}.Link(s.Login, s.LinkID, now)
	if err != nil {
		return nil, sent, err
	}
	key = append(accountKey(sentPrefix, s.Login), link.Address...)
	sent, err = sentTable.GetOrZero(r, key)
	if mail.IgnoreUndecodable(err) != nil {
		return nil, sent, err
	}
	sent.dropOld(now)
	remaining := MaxRecipientsPerDay
	for _, m := range sent.Messages {
		remaining -= m.Recipients
	}
	if s.Recipients > remaining {
		text := fmt.Sprintf("nothing was sent: an emergency inbox can send to %d recipients in %d hours; %d remain, and this message has %d",
			MaxRecipientsPerDay, day/time.Hour, remaining, s.Recipients)
		return nil, sent, mail.Fail(mail.Limit, text).WithCode(mail.CodeInboxSendLimit)
	}
	sent.Messages = append(sent.Messages, sentMessage{At: now, Recipients: max(s.Recipients, 1)})
	return key, sent, nil
}

// ErrCopyOverQuota returns the error for a message that is not sent because its author's copy cannot be queued.
func ErrCopyOverQuota() error {
	return mail.Fail(mail.OverQuota, "nothing was sent: the copy for your own server does not fit the account's quota").
		WithCode(mail.CodeInboxCopyOverQuota)
}

// expireSentLogs deletes up to limit logs in which no message counts any longer, and returns their number.
func expireSentLogs(tx kv.Tx, now mail.Time, limit int) (n int, err error) {
	var stale [][]byte
	for key, value := range tx.Scan([]byte(sentPrefix), kv.PrefixEnd([]byte(sentPrefix)), &err) {
		if sent, decodeErr := sentTable.Decode(key, value); decodeErr == nil {
			if sent.dropOld(now); len(sent.Messages) > 0 {
				continue
			}
		}
		if stale = append(stale, slices.Clone(key)); len(stale) == limit {
			break
		}
	}
	if err != nil {
		return 0, err
	}
	return len(stale), kv.DeleteKeys(tx, stale)
}
