package rulebook

import "bsmtpd/spool"

// This file serves the holds that rules placed before spool.RuleHoldVersion. Do not reword its text.

// isLegacySuspension reports whether a rule's hold without Hold.Rule is that of a suspend rule.
func isLegacySuspension(h *spool.Hold) bool { return h.Reason == "suspended until the rule ends" }
