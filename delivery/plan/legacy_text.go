package plan

// This file serves the recipients that have no spool.Recipient.LastFault: those last tried before spool.FaultVersion
// was finalized, and records moved from another cluster. It holds copies of the texts in their
// replies, which must not change.

import (
	"fmt"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// legacyCauseOf returns the cause of a stored reply, except for fault.LateRejection; see parseLatePrefix.
func legacyCauseOf(r mail.Reply) fault.Cause {
	switch {
	case r.Code == 0 && strings.HasSuffix(r.Text, "; the server may have received the message"):
		return fault.Unconfirmed
	case r.Status == mail.Status{4, 4, 3}, r.Status == mail.Status{4, 4, 4}:
		return fault.AwaitsNode
	}
	return fault.LegacyLocal(r.Text)
}

// parseLatePrefix returns the number of late rejections that precedes the text of a reply, or 0.
func parseLatePrefix(r mail.Reply) (n int) {
	switch {
	case !r.Permanent():
		return 0
	case strings.HasPrefix(r.Text, "after the text: "):
		return 1
	}
	if _, err := fmt.Sscanf(r.Text, "after the text, %d times: ", &n); err != nil || n < 0 {
		return 0
	}
	return min(n, MaxSplitTransmissions)
}
