package machine

import (
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// tracingProtocol is the first protocol version whose history has Message-IDs, subjects and statistics.
const tracingProtocol = 17

func recordTracedRefusals(tx *txn, c history.RecordTracedRefusals) error {
	if len(c.Headers) != len(c.Refusals.Attempts) {
		return mail.Failf(mail.Invalid, "%d headers for %d attempts", len(c.Headers), len(c.Refusals.Attempts))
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
