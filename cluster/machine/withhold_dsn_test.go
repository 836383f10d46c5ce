package machine

import (
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func notForwarded(_ *spool.EnqueueFiltered, to *mail.Recipient) { to.Forwarding = nil }

// Guarantee R23.
func TestWithheldDSNLeavesTheMailInTheTrash(t *testing.T) {
	const q = "account/a"
	f := newMoveFixture(t)
	key := f.failForward(q, notForwarded)[0].Key
	f.do(cmd(spool.WithholdDSN{Key: key}))
	f.wantError(cmd(spool.WithholdDSN{Key: key}), mail.NotFound, "no longer pending")
	events := f.newestEntry("a").Events
	if len(events) != 1 || events[0].Note.Kind != history.NoteDSNWithheld || !strings.HasPrefix(events[0].Text, mail.ForgedNote) {
		t.Errorf("the history has %+v", events)
	}
	f.verify()
	f.do(cmd(spool.Act{Action: spool.ActRequeue, Items: []spool.Item{{Queue: q, ID: key.ID}}, By: "op"}))
	msg, found, err := spool.Reader{R: f.db}.Message(q, key.ID)
	if !found || !msg.To[0].Notify.OnFailure() {
		t.Errorf("the requeued message is missing or can never bounce: %+v, %v", msg, err)
	}
}

func TestWithheldDSNReturnsAForwardedCopy(t *testing.T) {
	f := newMoveFixture(t)
	key := f.failForward(homeQueue, fromVerified)[0].Key
	f.do(cmd(spool.WithholdDSN{Key: key}))
	if dsns := f.pendingDSNs(); len(dsns) != 1 || !dsns[0].IsReturn() {
		t.Errorf("want a pending return, got %+v", dsns)
	}
}

func TestDSNIsWithheldAfterItsAccountHasMoved(t *testing.T) {
	f := newMoveFixture(t)
	key := f.failForward("account/a", notForwarded)[0].Key
	f.moveAway()
	f.do(cmd(spool.WithholdDSN{Key: key}))
	if dsns := f.pendingDSNs(); len(dsns) != 0 {
		t.Errorf("still pending: %+v", dsns)
	}
}
