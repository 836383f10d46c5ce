package bounce

// This file serves the pending DSNs whose recipients have no Fault, because their last reply was stored before
// spool.FaultVersion was finalized. It holds copies of their texts, which must not change.

import (
	"strings"

	"bsmtpd/spool"
)

// legacyHasOperatorReason reports whether the reply of r was generated for an operator's bounce.
func legacyHasOperatorReason(r *spool.DSNRecipient) bool {
	if r.Cause != spool.FailOperator {
		return false
	}
	text := r.Reply.Text
	return strings.HasPrefix(text, "delivery canceled by the administrator") || strings.HasPrefix(text, "returned by the operator")
}
