package cluster

import (
	"bytes"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// An older member would stop at a command with a cause.
func TestCommandsCarryCausesInTheRollbackWindow(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: diskOfPreviousRelease(t)}
	fx.start(false)
	fx.addAccount("jansen", 1<<20)
	cause := history.Cause{Code: "a-cause-in-the-log"}

	first := fx.node.progress().applied + 1
	var m intake.Message
	target := spool.Target{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}}
	m.Mail.Enqueue = spool.Enqueue{Size: 4, Targets: []spool.Target{target}}
	m.History.Decisions = []history.Decision{{Verdict: history.Tag, Reason: "why", Cause: cause}}
	_, err := fx.node.StoreMessage(t.Context(), m, strings.NewReader("body"), nil)
	fx.must(err)

	// record proposes a refusal, and counts all causes in the log and in the history.
	record := func() (logged, stored int) {
		refusal := history.Attempt{Login: "jansen", Verdict: history.Reject, Reason: "why", Cause: cause}
		fx.must(fx.node.RecordRefusals(t.Context(), history.RecordRefusals{Attempts: []history.Attempt{refusal}}))

		last, err := fx.node.logs.LastIndex()
		fx.must(err)
		for i := first; i <= last; i++ {
			var entry raft.Log
			fx.must(fx.node.logs.GetLog(i, &entry))
			logged += bytes.Count(entry.Data, []byte(cause.Code))
		}
		page, err := fx.node.History().Search(&history.Query{Login: "jansen"}, history.Cursor{}, 10)
		fx.must(err)
		for _, e := range page.Entries {
			if e.Cause == cause {
				stored++
			}
		}
		return logged, stored
	}
	if logged, stored := record(); logged != 2 || stored != 2 {
		t.Errorf("%d causes in the log, %d in the history", logged, stored)
	}
}
