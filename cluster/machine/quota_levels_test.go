package machine

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

const (
	boxOfA   spool.QueueName = "mailbox/a"
	queueOfA spool.QueueName = "account/a"
	boxOfB   spool.QueueName = "mailbox/bb"
	junkMark                 = "X-Bsmtpd-Filter: tag; " + spool.JunkParam + ";\r\n"
)

// quotaFixture has the accounts a and bb with quotas of 1000 bytes. Only a has a pushed domain.
type quotaFixture struct{ *moveFixture }

func newQuotaFixture(t *testing.T, protocol int) quotaFixture {
	f := quotaFixture{&moveFixture{fixture: newFixture(t)}}
	f.activateProtocol(protocol)
	f.do(accountCmd("bb", 1000))
	return f
}

// messageOf returns a message that takes size bytes in each queue.
func messageOf(size int, headers string, queues ...spool.QueueName) (intake.Message, []byte) {
	body := strings.Repeat("x", size-len(headers))
	m := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "s@world.example"}, Size: int64(len(body))}}
	for _, q := range queues {
		m.Enqueue.Targets = append(m.Enqueue.Targets, spool.Target{Queue: q, To: []mail.Recipient{{Address: recipientFor(q)}}})
		m.Copies = append(m.Copies, spool.Copy{PrependHeaders: headers, QuarantineLimit: 1000, Expires: 1 << 60})
	}
	return intake.Message{Mail: m}, []byte(body)
}

func (f quotaFixture) store(m intake.Message, body []byte) spool.EnqueueResult {
	f.t.Helper()
	c := cmd(m)
	c.data = body
	return f.do(c).(spool.EnqueueResult)
}

// send stores a message, and fails the test unless its targets have the given refusals.
func (f quotaFixture) send(size int, headers string, q spool.QueueName, want spool.Refusal) mail.ID {
	f.t.Helper()
	out := f.store(messageOf(size, headers, q))
	if out.Targets[0].Refusal != want {
		f.t.Fatalf("%d bytes for %s: %+v, want refusal %d", size, q, out.Targets[0], want)
	}
	return out.ID
}

func (f quotaFixture) wantQueued(q spool.QueueName, want ...mail.ID) {
	f.t.Helper()
	var got []mail.ID
	for msg := range (spool.Reader{R: f.db}).Messages(q, 0, new(error)) {
		got = append(got, msg.ID)
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("%s has %v, want %v", q, got, want)
	}
}

func (f quotaFixture) index(login mail.Login) {
	for !f.do(cmd(folders.Index{Login: login, Cluster: "c", Limit: folders.MaxIndexBatch})).(bool) {
	}
}

func (f quotaFixture) capacity(r kv.Reader) capacity.Reader {
	return capacity.Reader{R: r, Limits: f.m.Settings().Limits, Protocol: f.m.Protocol()}
}

func (f quotaFixture) warning(login mail.Login) quota.Warning {
	w, err := quota.LastWarning(f.db, login)
	if err != nil {
		f.t.Fatal(err)
	}
	return w
}

func TestAMailboxLeavesATenthToPushedMail(t *testing.T) {
	f := newQuotaFixture(t, capacity.Version)
	f.send(50, "", queueOfA, spool.Accepted)
	f.send(720, "", boxOfA, spool.Accepted)
	if w := f.warning("a"); w.Due != quota.WarnPercent || w.DueLevel != (quota.Level{Used: 720, Limit: 900, IsMailbox: true}) {
		t.Errorf("at 80%% of the mailbox's limit: %+v", w)
	}
	f.send(181, "", boxOfA, spool.OverQuota)
	f.send(180, "", boxOfA, spool.Accepted)
	f.send(50, "", queueOfA, spool.Accepted)
	f.send(1, "", queueOfA, spool.OverQuota)
	f.send(1000, "", boxOfB, spool.Accepted)

	newQuotaFixture(t, capacity.Version-1).send(1000, "", boxOfA, spool.Accepted)
}

func TestSpamGivesWayToWantedMail(t *testing.T) {
	for _, isIndexed := range []bool{false, true} {
		f := newQuotaFixture(t, capacity.Version)
		if isIndexed {
			f.index("bb")
		}
		wanted := f.send(400, "", boxOfB, spool.Accepted)
		held := f.send(100, junkMark, boxOfB, spool.Accepted)
		f.act(spool.ActHold, boxOfB, held)
		var spam []mail.ID
		for range 4 {
			spam = append(spam, f.send(100, junkMark, boxOfB, spool.Accepted))
		}
		f.send(101, junkMark, boxOfB, spool.OverQuota)
		f.send(501, "", boxOfB, spool.OverQuota)
		m, body := messageOf(500, "", boxOfB, "mailbox/nobody")
		m.Mail.AllOrNone = true
		f.store(m, body)
		f.wantQueued(boxOfB, wanted, held, spam[0], spam[1], spam[2], spam[3])

		id := f.send(201, "", boxOfB, spool.Accepted)
		f.wantQueued(boxOfB, wanted, held, spam[2], spam[3], id)
		deleted := slices.Collect(spool.Reader{R: f.db}.Deleted(spool.Item{}, new(error)))
		if len(deleted) != 2 || deleted[0].Message.ID != spam[0] || deleted[0].By != spool.ByQuota {
			t.Errorf("the deleted mail is %+v", deleted)
		}

		// A release from the quarantine evicts too. The operator keeps no deleted mail now.
		settings := DefaultSettings()
		settings.Limits.SetDeletedLimit(0)
		f.do(cmd(settings))
		released := f.send(150, "", "quarantine/bb", spool.Accepted)
		target := spool.Target{Queue: boxOfB, To: []mail.Recipient{{Address: recipientFor("quarantine/bb")}}}
		f.do(cmd(spool.ReleaseQuarantine{By: "op", Items: []spool.ReleaseItem{{Item: spool.Item{Queue: "quarantine/bb", ID: released}, Targets: []spool.Target{target}}}}))
		f.wantQueued(boxOfB, wanted, held, spam[3], id, released)
		if n := len(slices.Collect(spool.Reader{R: f.db}.Deleted(spool.Item{}, new(error)))); n != 2 {
			t.Errorf("%d deleted messages are kept", n)
		}
		f.verify()
	}

	f := newQuotaFixture(t, capacity.Version-1)
	f.send(1000, junkMark, boxOfB, spool.Accepted)
	f.send(100, "", boxOfB, spool.OverQuota)
}

func TestMailThatTheUserHasMovedIsNotEvicted(t *testing.T) {
	f := newQuotaFixture(t, capacity.Version)
	f.index("bb")
	all, err := folders.Reader{R: f.db}.Folders("bb")
	if err != nil {
		t.Fatal(err)
	}
	junk := folders.ResolveJunk(all).ID
	move := func(from folders.FolderID, uid folders.UID, to folders.FolderID) {
		f.do(cmd(folders.Transfer{Selection: folders.Selection{Login: "bb", Folder: from, UIDs: []folders.UID{uid}}, To: to, Move: true}))
	}
	rescued := f.send(200, junkMark, boxOfB, spool.Accepted)
	m, body := messageOf(200, junkMark, boxOfB)
	m.Mail.Enqueue.Targets[0].To = []mail.Recipient{{Address: "one@bb.example"}, {Address: "two@bb.example"}}
	halfRescued := f.store(m, body).ID
	reported := f.send(200, "", boxOfB, spool.Accepted)
	move(junk, 1, folders.Inbox)
	move(junk, 3, folders.Inbox)
	move(folders.Inbox, 1, junk)
	f.store(m, body) // its two entries count once

	f.send(401, "", boxOfB, spool.OverQuota)
	id := f.send(400, "", boxOfB, spool.Accepted)
	f.wantQueued(boxOfB, rescued, halfRescued, reported, id)
}

// countingReader counts the records that are read by key.
type countingReader struct {
	kv.Reader
	gets int
}

func (r *countingReader) Get(key []byte) ([]byte, error) {
	r.gets++
	return r.Reader.Get(key)
}

func TestFindingSpamReadsOnlyWhatItNeeds(t *testing.T) {
	f := newQuotaFixture(t, capacity.Version)
	f.do(accountCmd("bb", 20_000))
	f.index("bb")
	for i := range 200 {
		f.send(100, ifElse(i < 100, "", junkMark), boxOfB, spool.Accepted)
	}
	r := &countingReader{Reader: f.db}
	fits, err := f.capacity(r).FitsWanted("bb", quota.Level{Used: 20_000, Limit: 20_000}, 100)
	if err != nil || !fits || r.gets > 6 {
		t.Errorf("fits: %v, after %d reads: %v", fits, r.gets, err)
	}
}

func TestAnAccountThatDefersNeverBounces(t *testing.T) {
	const outbound spool.QueueName = "out/world.example"
	f := newQuotaFixture(t, capacity.Version)
	f.put(directory.Account{Login: "a", Quota: 1000, WhenFull: directory.FullDefers})
	first := f.send(700, "", queueOfA, spool.Accepted)
	other := f.send(700, "", boxOfB, spool.Accepted)
	wantDeferred := func(size int, queues ...spool.QueueName) {
		t.Helper()
		out := f.store(messageOf(size, "", queues...))
		if out.ID != 0 || !out.AllDefer() || f.newestEntry("a").Verdict != history.Defer {
			t.Errorf("%d bytes for %v: %+v", size, queues, out)
		}
	}
	wantDeferred(400, queueOfA)
	wantDeferred(1000, boxOfA)
	wantDeferred(400, boxOfB, queueOfA)
	wantDeferred(400, "quarantine/bb", queueOfA)
	if out := f.store(messageOf(1001, "", queueOfA)); out.ID != 0 || out.AllDefer() {
		t.Errorf("more than the whole quota: %+v", out)
	}

	shared := f.store(messageOf(400, "", outbound, queueOfA)).ID
	wantDeferred(100, boxOfB, outbound, queueOfA)
	f.wantQueued(queueOfA, first, shared)
	f.wantQueued(outbound, shared)
	f.wantQueued(boxOfB, other)
	if usage, _ := quota.Get(f.db, "bb"); usage.Bytes != 700 || f.warning("bb").Due != 0 {
		t.Errorf("the deferred message was charged: %+v, %+v", usage, f.warning("bb"))
	}
	if dsns := f.pendingDSNs(); len(dsns) != 0 {
		t.Errorf("bounced: %+v", dsns)
	}

	// A release to a group fails as a whole, so the message stays in the quarantine.
	id := f.send(100, "", "quarantine/bb", spool.Accepted)
	m, _ := messageOf(100, "", outbound, queueOfA)
	release := spool.ForwardQuarantined{Item: spool.Item{Queue: "quarantine/bb", ID: id}, Recipient: recipientFor("quarantine/bb"),
		Targets: m.Mail.Enqueue.Targets, Copies: m.Mail.Copies, By: "op"}
	f.wantError(cmd(ForwardQuarantined{Release: release}), mail.OverQuota, "a forwarding destination")
	f.wantQueued("quarantine/bb", id)
}

func TestADeferredMessageLeavesNoTraceInAnotherMailbox(t *testing.T) {
	const outbound spool.QueueName = "out/world.example"
	f := newQuotaFixture(t, capacity.Version)
	f.put(directory.Account{Login: "a", Quota: 1000, WhenFull: directory.FullDefers})
	f.store(messageOf(800, "", queueOfA))
	f.store(messageOf(400, "", outbound, queueOfA)) // a is now over its quota
	f.store(messageOf(700, "", boxOfB))
	if err := quota.SetOverflow(kv.Direct{Store: f.db}, "bb", quota.Overflow{Returned: 700}); err != nil {
		t.Fatal(err)
	}

	out := f.store(messageOf(100, "", boxOfB, queueOfA))
	if returned, _ := (quota.Reader{R: f.db}).ReturnedBytes("bb"); out.ID != 0 || returned != 700 {
		t.Errorf("%d bytes count as returned mail after %+v", returned, out)
	}

	m, body := messageOf(400, "", boxOfB, outbound, queueOfA)
	m.Mail.Enqueue.Targets[0].To[0].Forwarding = &mail.Forwarding{Login: "bb", KeptFor: []mail.Address{recipientFor(outbound)}}
	out = f.store(m, body)
	if e := f.newestEntry("bb"); out.ID != 0 || e.Verdict != history.Defer {
		t.Errorf("the full mailbox's history has %+v after %+v", e, out)
	}
}

func TestTheMessageThatCrossesAThresholdMakesItsWarningDue(t *testing.T) {
	f := newQuotaFixture(t, capacity.Version)
	for range 2 { // the second burst comes before any poll has seen the empty queue
		c := cmd(intake.Message{Mail: spool.EnqueueFiltered{Enqueue: enqueueOf(strings.Repeat("x", 800), queueOfA)}})
		c.data = []byte(strings.Repeat("x", 800))
		replies, effects := f.apply(f.next, entryOf(f.at, c))
		f.next++
		if !slices.Contains(effects, spool.Effect{Kind: spool.EffectQuota, Login: "a"}) {
			t.Errorf("the effects are %+v", effects)
		}
		f.act(spool.ActRemove, queueOfA, replies[0][0].Value.(spool.EnqueueResult).ID)

		// The warning is as large as the quota, but makes no other one due.
		notice := cmd(SendQuotaWarning{Login: "a", Threshold: quota.WarnPercent, Notice: enqueueOf(strings.Repeat("x", 1000), queueOfA)})
		notice.data = []byte(strings.Repeat("x", 1000))
		f.act(spool.ActRemove, queueOfA, f.do(notice).(spool.EnqueueResult).ID)
		if w := f.warning("a"); w.Threshold != quota.WarnPercent || w.Due != 0 {
			t.Errorf("after the warning: %+v", w)
		}
		f.wantError(notice, mail.NotFound, "needs no quota warning")
	}

	f = newQuotaFixture(t, capacity.Version-1)
	f.send(800, "", queueOfA, spool.Accepted)
	f.send(800, "", queueOfA, spool.OverQuota)
	if w := f.warning("a"); w != (quota.Warning{}) {
		t.Errorf("the previous release cannot read %+v", w)
	}
}

func TestAFullMailboxDoesNotSuppressTheWarningForPushedMail(t *testing.T) {
	f := newQuotaFixture(t, capacity.Version)
	wantWarning := func(isMailbox bool) {
		t.Helper()
		if w := f.warning("a"); w.Due != quota.CriticalPercent || w.DueLevel.IsMailbox != isMailbox {
			t.Fatalf("the warning is %+v", w)
		}
		f.do(cmd(SendQuotaWarning{Login: "a", Threshold: quota.CriticalPercent}))
	}
	f.send(900, "", boxOfA, spool.Accepted)
	wantWarning(true)
	for range 2 {
		id := f.send(60, "", queueOfA, spool.Accepted)
		wantWarning(false)
		f.act(spool.ActRemove, queueOfA, id)
		f.act(spool.ActRemove, queueOfA, f.send(60, "", queueOfA, spool.Accepted))
		if w := f.warning("a"); w.Due != 0 {
			t.Fatalf("a second warning is due on the same day: %+v", w)
		}
		f.at = f.at.Add(24 * time.Hour)
	}
}

func TestAccountsAreListedWhileTheyRefuseMail(t *testing.T) {
	f := newQuotaFixture(t, capacity.Version)
	want := func(after time.Duration, logins ...mail.Login) {
		t.Helper()
		var err error
		if got := slices.Collect(f.capacity(f.db).Refusing(f.at.Add(after), &err)); err != nil || !slices.Equal(got, logins) {
			t.Errorf("got %v, want %v: %v", got, logins, err)
		}
	}
	id := f.send(600, "", queueOfA, spool.Accepted)
	f.send(600, "", boxOfB, spool.Accepted)
	f.send(1001, "", boxOfB, spool.OverQuota)
	want(0)

	f.send(500, "", queueOfA, spool.OverQuota)
	atRCPT := history.Attempt{Login: "bb", Size: 500, Verdict: history.Reject, Cause: policy.CauseOverQuota.Record()}
	f.do(cmd(history.RecordRefusals{Attempts: []history.Attempt{atRCPT}}))
	want(0, "a", "bb")
	want(24 * time.Hour)

	f.act(spool.ActRemove, queueOfA, id)
	f.do(accountCmd("bb", 1100))
	want(0)

	f.send(500, junkMark, boxOfB, spool.Accepted)
	want(0)
	f.send(500, "", boxOfB, spool.Accepted)
	want(24*time.Hour, "bb")
}
