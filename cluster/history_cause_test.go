package cluster

import (
	"bytes"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"bsmtpd/account/events"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// An older member would stop at a command with a cause.
func TestCommandsCarryCausesOnlyIfAllMembersSupportThem(t *testing.T) {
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
	addMemberRecord(t, fx.node, history.CauseVersion-1)
	if logged, stored := record(); logged != 2 || stored != 2 {
		t.Errorf("beside an older member: %d causes in the log, %d in the history", logged, stored)
	}
}

func TestWebhookAttemptsAreRecordedBesideAnOlderMember(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: diskOfPreviousRelease(t)}
	fx.start(false)
	addMemberRecord(t, fx.node, events.CauseVersion-1)
	c := events.RecordManualAttempt{Hook: events.HookID{Login: "jansen", Number: 1}, Attempt: events.Attempt{Cause: events.CauseTimeout}}
	if _, err := fx.node.ChangeEvents(t.Context(), c); mail.KindOf(err) != mail.NotFound { // it was applied, and found no webhook
		t.Errorf("got %v", err)
	}
}
