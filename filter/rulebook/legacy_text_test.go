package rulebook

import (
	"testing"

	"bsmtpd/spool"
)

func TestTheCodeOfAHoldDecidesWhetherItEndsWithItsRule(t *testing.T) {
	for _, action := range []Action{Hold, Suspend} {
		r := Rule{ID: 7, Spec: Spec{Action: action}}
		legacy := r.NewHold(&spool.Txn{Protocol: spool.RuleHoldVersion - 1})
		if legacy.Rule != 0 || IsUnheldOrSuspended(legacy) != (action == Suspend) {
			t.Errorf("%s before finalization: %+v", action, legacy)
		}
		h := r.NewHold(&spool.Txn{Protocol: spool.RuleHoldVersion})
		for _, h.Reason = range []string{"reworded", suspendedReason} {
			if IsUnheldOrSuspended(h) != (action == Suspend) {
				t.Errorf("%s: %+v", action, h)
			}
		}
	}
	if IsUnheldOrSuspended(&spool.Hold{By: ID(7).String(), Reason: suspendedReason, Rule: 99}) {
		t.Error("an unknown code releases the message")
	}
}
