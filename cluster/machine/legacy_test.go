package machine

import (
	"testing"

	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// messageProtocol is the protocol version that introduced intake.Message.
const messageProtocol = 23

// messageOnlyFields are the fields of shared types that only intake.Message carries.
var messageOnlyFields = []string{"spool.EnqueueFiltered.AllOrNone", "spool.EnqueueFiltered.Received", "history.Arrival.Headers",
	"spool.EnqueueFiltered.Authenticated", "relay.Submission.NewMail"}

// The leader paces its deliveries by the latency of new mail, including the mail that followers forward to it.
func TestTheLeaderCountsForwardedMessages(t *testing.T) {
	entry := Header{Term: 1, Origin: 1}.AppendTo(nil)
	for _, payload := range []any{intake.Message{}, Screened[EnqueueWithCopies]{}, spool.Stage{}, spool.Trigger{}} {
		c := cmd(payload)
		entry = c.appendTo(entry)
	}
	if _, messages, err := ValidateEntry(entry, "n1"); err != nil || messages != 2 {
		t.Errorf("%d messages: %v", messages, err)
	}
}
