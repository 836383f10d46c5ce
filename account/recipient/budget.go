package recipient

import (
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxRecorded limits the destinations in the history records of one message's forwards, counting duplicates.
const maxRecorded = 4 * spool.MaxRecipients

// Budget limits the final recipients of one message to spool.MaxRecipients. A local member of several groups counts
// once. The zero value is ready for use.
type Budget struct {
	local    map[mail.Address]bool
	others   int // direct recipients and remote targets
	recorded int
	exceeded bool
}

// Take counts a recipient with the expansion x, which may be nil, and reports whether it fits. The first recipient
// always fits, and after one refusal all further recipients are refused.
func (b *Budget) Take(to mail.Address, x *relay.Expansion) bool {
	if b.exceeded {
		return false
	}
	isFirst := len(b.local)+b.others == 0
	if x == nil {
		b.others++
	} else {
		b.addForward(to, x)
	}
	b.exceeded = len(b.local)+b.others > spool.MaxRecipients || b.recorded > maxRecorded
	return isFirst || !b.exceeded
}

// IsExceeded reports whether Take will refuse every further recipient.
func (b *Budget) IsExceeded() bool { return b.exceeded }

// addForward counts the targets of a forward, and the addresses that get suspected spam in their place.
func (b *Budget) addForward(to mail.Address, x *relay.Expansion) {
	if b.local == nil {
		b.local = map[mail.Address]bool{}
	}
	b.local[to] = true
	for _, t := range slices.Concat(x.Targets, x.Users) {
		if t.Destination.Account == nil {
			b.others++
		} else {
			b.local[t.To] = true
		}
	}
	b.recorded += len(x.Targets) + len(x.Users) + len(x.Skipped)
}
