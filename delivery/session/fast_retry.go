package session

import (
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// This file holds what is special about a session that is a fast retry (spool.CauseFastRetry).

// keptPrefix begins the stored reply of a recipient whose rejection a fast retry has deferred.
const keptPrefix = "refused during a fast retry, and kept for one more attempt: "

// deferRejections turns the rejections of m in a fast retry into deferrals, so that no mail bounces sooner than at the
// regular retry interval. The stored reply is temporary too, so that it counts toward no limit. A recipient that was
// kept an interval ago is not kept again, because a queue with a dead route may have only fast retries for hours.
func deferRejections(m *spool.Message, results []spool.RecipientResult) {
	for i := range results {
		r := &results[i]
		wasKept := func(to spool.Recipient) bool {
			return to.Address == r.Address && strings.HasPrefix(to.LastReply.Text, keptPrefix)
		}
		if (r.Status == spool.Failed || r.Reply.Permanent()) && !slices.ContainsFunc(m.To, wasKept) {
			*r = spool.RecipientResult{Address: r.Address, Status: spool.Deferred,
				Reply: mail.Reply{Code: 451, Status: mail.Status{4, 0, 0}, Text: smtpclient.Printable(keptPrefix+r.Reply.String(), spool.MaxReplyTextBytes)}}
		}
	}
}

// possibleDuplicate ends the stored reason if a connection was lost after the whole message had been sent.
const possibleDuplicate = "; the server may have received the message"

// wasAnswered reports whether the last attempt for m got a reply, or may have delivered it without one.
func wasAnswered(m *spool.Message) bool {
	return slices.ContainsFunc(m.To, func(r spool.Recipient) bool {
		return r.LastReply.Code != 0 || strings.HasSuffix(r.LastReply.Text, possibleDuplicate)
	})
}
