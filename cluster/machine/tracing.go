package machine

import (
	"fmt"

	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// tracingProtocol is the first protocol version whose history has Message-IDs, subjects and statistics.
const tracingProtocol = 17

// EnqueueTraced is like EnqueueMirrored, but also records the message's headers in the history, counts its verdicts in
// the statistics, and puts the queue ID into its Received header.
type EnqueueTraced struct {
	Message  EnqueueMirrored `cbor:"1,keyasint"`
	Headers  history.Headers `cbor:"2,keyasint,omitzero"`
	Received spool.Received  `cbor:"3,keyasint,omitzero"`

	AllOrNone bool `cbor:"4,keyasint,omitempty"` // as in spool.EnqueueFiltered
}

func (tx *txn) screenedEnqueueTraced(c EnqueueTraced, rules *rulebook.Screening, body []byte) (spool.EnqueueResult, error) {
	relayed := &c.Message.Relayed
	relayed.History.Headers, relayed.Message.Received, relayed.Message.AllOrNone = c.Headers, c.Received, c.AllOrNone
	tx.history.CountVerdicts = true
	return tx.screenedEnqueueMirrored(c.Message, rules, body)
}

func recordTracedRefusals(tx *txn, c history.RecordTracedRefusals) error {
	if len(c.Headers) != len(c.Refusals.Attempts) {
		return mail.Fail(mail.Invalid, fmt.Sprintf("%d headers for %d attempts", len(c.Headers), len(c.Refusals.Attempts)))
	}
	for i, h := range c.Headers {
		c.Refusals.Attempts[i].Headers = h
	}
	tx.history.CountVerdicts = true
	return recordRefusals(tx, c.Refusals)
}

// inheritedHeaders returns the history headers for a new message that has the body of an account's earlier message.
func (tx *txn) inheritedHeaders(login mail.Login, id mail.ID) (history.Headers, error) {
	if !tx.Since(tracingProtocol) {
		return history.Headers{}, nil
	}
	return tx.history.HeadersOf(login, id)
}
