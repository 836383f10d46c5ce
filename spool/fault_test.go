package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

func TestExpiryDependsOnTheStoredCause(t *testing.T) {
	const imitation = "internal error"
	for _, c := range []struct {
		protocol int
		text     string
		cause    fault.Cause
		expires  bool
	}{
		{FaultVersion, imitation, fault.Other, true},
		{FaultVersion, "reworded", fault.Bug, false},
		{FaultVersion, "reworded", 200, false},
		{FaultVersion, imitation, fault.None, false},
		{FaultVersion - 1, imitation, fault.Other, false},
		{FaultVersion - 1, "reworded", fault.Bug, true},
	} {
		for _, ofQueue := range []bool{true, false} {
			s, id := newNearlyExpired(t)
			s.protocol = c.protocol
			s.setLifetimes("a.example", Lifetimes{MaxAge: 24 * time.Hour})
			s.Advance(30 * time.Minute)
			s.StartSession(agedQueue, CauseNone)
			s.EndSession(agedQueue, OutcomeFailed, func(f *Finish) {
				if ofQueue {
					f.Reason, f.Fault = c.text, fault.Info{Cause: c.cause}
					return
				}
				r := RecipientResult{Address: "x@a.example", Status: Deferred, Reply: mail.Reply{Code: 451, Text: c.text}, Fault: c.cause}
				f.Results = []Result{{ID: id, To: []RecipientResult{r}}}
			})
			if s.enforceLifetimes(); (s.queue(agedQueue).Messages == 0) != c.expires {
				t.Errorf("%+v, of the queue: %v: %d messages are queued", c, ofQueue, s.queue(agedQueue).Messages)
			}
		}
	}
}

func TestOneUnreadableMessageDoesNotStopExpiry(t *testing.T) {
	q := Queue{LastFault: fault.Info{Cause: fault.Body, ReplyClass: 4}}
	if q.hasLocalFault() {
		t.Error("the whole queue counts as stopped")
	}
}

func TestRequeueDependsOnTheStoredDSNStatus(t *testing.T) {
	for _, c := range []struct {
		entry TrashEntry
		want  bool
	}{
		{TrashEntry{Reason: mail.ForgedNote, DSN: DSNAllowed}, true},
		{TrashEntry{Reason: "reworded", DSN: DSNWithheld}, false},
		{TrashEntry{Reason: mail.ForgedNote}, false},
		{TrashEntry{Reason: "550 no"}, true},
	} {
		if got := c.entry.allowedDSN(&Txn{}); got != c.want {
			t.Errorf("%q with status %d: got %v", c.entry.Reason, c.entry.DSN, got)
		}
	}
}

func TestConnectErrorOmitsRepliesToMessages(t *testing.T) {
	for info, isShown := range map[fault.Info]bool{
		{Cause: fault.Other}:                 true,
		{Cause: fault.Banner, ReplyClass: 4}: true,
		{Cause: fault.Other, ReplyClass: 4}:  false,
	} {
		q := Queue{LastOutcome: OutcomeFailed, LastReason: "421 busy", LastBanner: "busy", LastFault: info}
		if got := q.ConnectError(); (got != "") != isShown {
			t.Errorf("%#v: got %q", info, got)
		}
	}
}
