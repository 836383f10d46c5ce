package session

import (
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// This file holds what is special about a session that is a fast retry (spool.CauseFastRetry).

// deferRejections turns the rejections in a fast retry into deferrals, so that no mail bounces sooner than at the
// regular retry interval. The stored reply is temporary too, so that it counts toward no limit.
func deferRejections(results []spool.RecipientResult) {
	for i := range results {
		if r := &results[i]; r.Status == spool.Failed || r.Reply.Permanent() {
			text := "refused during a fast retry, and kept for the next regular attempt: " + r.Reply.String()
			*r = spool.RecipientResult{Address: r.Address, Status: spool.Deferred,
				Reply: mail.Reply{Code: 451, Status: mail.Status{4, 0, 0}, Text: smtpclient.Printable(text, spool.MaxReplyTextBytes)}}
		}
	}
}

// possibleDuplicate ends the stored reason if a connection was lost after the whole message had been sent.
const possibleDuplicate = "; the server may have received the message"

// awaitsRegularAttempt reports whether fast retries skip m, because its last attempt got a reply or may have
// delivered it without one.
func awaitsRegularAttempt(m *spool.Message) bool {
	return m.RetryAt != 0 && slices.ContainsFunc(m.To, func(r spool.Recipient) bool {
		return r.LastReply.Code != 0 || strings.HasSuffix(r.LastReply.Text, possibleDuplicate)
	})
}
