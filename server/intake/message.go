// Package intake defines [Message], the request to store new mail. The SMTP server and local pickup create it,
// node/screening adds the matching rules and the mirror copies, and cluster proposes it. The steps that apply it are in
// cluster/machine/intake.go.
package intake

import (
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Message is new mail, without its body, and everything that is recorded in the same transaction. Only Mail is
// required.
type Message struct {
	Mail    spool.EnqueueFiltered // the envelope, the target queues and the headers added to each copy
	History history.Arrival       // the client and the filter results, for the message history

	// Submission charges outbound mail to a customer's sending limits. It is nil for other mail.
	Submission *relay.Submission

	// Pickup names the maildrop file of locally submitted mail. Storing the same file again fails with mail.Exists.
	Pickup *relay.Pickup

	// Forwarded identifies mail that the account's former cluster passes on. Storing it again fails with mail.Exists.
	Forwarded *move.Receipt

	// These two are set by node/screening.
	Rules        rulebook.Screening   // the operator rules that match
	MirrorCopies []catalog.StagedCopy // encrypted copies, each stored only if its target accepts the message
}
