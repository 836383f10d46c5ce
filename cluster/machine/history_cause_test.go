package machine

import (
	"testing"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// storeAt applies a message of 26 bytes for one queue at a protocol version.
func (f *fixture) storeAt(protocol int, q spool.QueueName, m intake.Message) spool.EnqueueResult {
	f.t.Helper()
	body := "a message of 26 characters"
	target := spool.Target{Queue: q, To: []mail.Recipient{{Address: recipientFor(q)}}}
	m.Mail.Enqueue = spool.Enqueue{Envelope: mail.Envelope{From: "s@world.example"}, Size: int64(len(body)), Targets: []spool.Target{target}}
	c := cmd(m)
	c.data = []byte(body)
	r := f.firstReplyAt(protocol, c)
	if r.Err != nil {
		f.t.Fatal(r.Err)
	}
	return r.Value.(spool.EnqueueResult)
}

func (f *fixture) newestEntry(login mail.Login) history.Entry {
	f.t.Helper()
	page, err := history.Reader{R: f.db}.Search(&history.Query{Login: login}, history.Cursor{}, 1)
	if err != nil || len(page.Entries) == 0 {
		f.t.Fatalf("no history for %s: %v", login, err)
	}
	return page.Entries[0]
}

func TestAQuotaRefusalReplacesTheCauseOfTheFilter(t *testing.T) {
	for protocol, want := range map[int]policy.Cause{history.CauseVersion - 1: "", history.CauseVersion: policy.CauseTooLarge} {
		f := newFixture(t)
		tagged := history.Decision{Verdict: history.Tag, Reason: "why", Cause: policy.CauseForged.Record()}
		f.storeAt(protocol, "account/bb", intake.Message{History: history.Arrival{Decisions: []history.Decision{tagged}}})
		if got := f.newestEntry("bb").Cause; got != want.Record() {
			t.Errorf("protocol version %d: %+v, want %q", protocol, got, want)
		}
	}
}

func TestADeferralReturnsItsCauseAfterFinalization(t *testing.T) {
	for protocol, want := range map[int]policy.Cause{history.CauseVersion - 1: "", history.CauseVersion: policy.CauseSendLimit} {
		m := intake.Message{Submission: &relay.Submission{Client: relay.Client{Login: "a"}, Recipients: 1, Plan: relay.Plan{Volume: 1}}}
		m.Mail.Copies = []spool.Copy{{Sender: &spool.Sender{Login: "a"}}}
		if out := newFixture(t).storeAt(protocol, "out/x.example", m); out.Deferral == nil || out.DeferralCause != string(want) {
			t.Errorf("protocol version %d: %+v, want a deferral with the cause %q", protocol, out, want)
		}
	}
}

func TestAWithheldBounceHasANote(t *testing.T) {
	f := newFixture(t)
	var m intake.Message
	m.Mail.Copies = []spool.Copy{{PrependHeaders: "X-Bsmtpd-Filter: verdict=tag; " + spool.ForgedParam + ";\r\n"}}
	id := f.storeAt(history.CauseVersion, "account/a", m).ID
	claim := f.firstReplyAt(history.CauseVersion, cmd(spool.Claim{Queue: "account/a", Node: "n", Cause: spool.CauseOperator, TTL: time.Minute}))
	failed := spool.RecipientResult{Address: recipientFor("account/a"), Status: spool.Failed, Reply: mail.Reply{Code: 550, Text: "no"}}
	failed.Fault = fault.Other
	f.firstReplyAt(history.CauseVersion, cmd(spool.SettleWithTrash{Queue: "account/a", Session: claim.Value.(spool.ClaimResult).Session,
		Results: []spool.Result{{ID: id, To: []spool.RecipientResult{failed}}}}))
	want := history.Note{Kind: history.NoteDSNWithheld, Quote: failed.Reply.String()}
	if events := f.newestEntry("a").Events; len(events) != 1 || events[0].Note != want {
		t.Errorf("events %+v, want the note %+v", events, want)
	} else if !events[0].Fault.IsRejection() {
		t.Errorf("the bounce has the cause %+v", events[0].Fault)
	}
}

func TestAMessageThatExceedsTheWholeQuotaIsTooLarge(t *testing.T) {
	for size, want := range map[int64]policy.Cause{100: policy.CauseOverQuota, 101: policy.CauseTooLarge} {
		if got := quotaCause(size, spool.TargetResult{Usage: 10, Quota: 100}); got != want {
			t.Errorf("%d bytes: %q, want %q", size, got, want)
		}
	}
}
