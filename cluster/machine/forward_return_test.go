package machine

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

const (
	homeQueue   spool.QueueName = "out/home.example"
	returnQueue spool.QueueName = "mailbox/a"
)

// failForward forwards a message for account a to q, where it is rejected, and returns the pending DSNs.
func (f *moveFixture) failForward(q spool.QueueName, change func(*spool.EnqueueFiltered, *mail.Recipient)) []spool.PendingDSN {
	f.t.Helper()
	m := spool.EnqueueFiltered{Enqueue: enqueueOf("text", q)}
	m.Enqueue.Envelope.From = "eva@world.example"
	to := &m.Enqueue.Targets[0].To[0]
	to.Forwarding = &mail.Forwarding{
		Login: "a", Created: f.record("a").Created, Forward: "info@a.example",
		Rcpts: []mail.ForwardedRcpt{{Address: "info@a.example", Copies: 1}},
	}
	change(&m, to)
	c := cmd(intake.Message{Mail: m})
	c.data = []byte("text")
	f.settle(q, f.do(c).(spool.EnqueueResult).ID, spool.Failed, "no")
	return f.pendingDSNs()
}

func fromVerified(*spool.EnqueueFiltered, *mail.Recipient)        {}
func fromUnverified(_ *spool.EnqueueFiltered, to *mail.Recipient) { to.Forwarding.Unverified = true }
func fromNull(m *spool.EnqueueFiltered, _ *mail.Recipient)        { m.Enqueue.Envelope.From = mail.Null }

func (f *moveFixture) pendingDSNs() []spool.PendingDSN {
	dsns, err := spool.Reader{R: f.db}.PendingDSNs(spool.DSNKey{}, 10)
	if err != nil {
		f.t.Fatal(err)
	}
	return dsns
}

// reportCmd settles a pending DSN with a message that exceeds the quota of account a.
func reportCmd(key spool.DSNKey) Command {
	report := strings.Repeat("x", 2000)
	e := enqueueOf(report, returnQueue)
	e.SettlesDSN = &key
	c := cmd(intake.Message{Source: intake.Notice, Mail: spool.EnqueueFiltered{Enqueue: e}})
	c.data = []byte(report)
	return c
}

func TestAReturnWaitsForAMoveAndIsStoredOnce(t *testing.T) {
	f := newMoveFixture(t)
	report := reportCmd(f.failForward(homeQueue, fromUnverified)[0].Key)
	f.closeAccount()
	f.wantError(report, mail.Limit, "being moved")
	f.do(cmd(move.StartForwarding{Ref: f.ref}))
	f.do(report)
	f.wantError(report, mail.NotFound, "no longer pending")
	if n := f.count(returnQueue); n != 2 {
		t.Errorf("the mailbox has %d messages, want the original and the report", n)
	}
	f.verify()
}

func TestAReturnDoesNotReachTheNextHolderOfALogin(t *testing.T) {
	f := newMoveFixture(t)
	dsns := f.failForward(homeQueue, func(_ *spool.EnqueueFiltered, to *mail.Recipient) {
		to.Notify = mail.NotifyNever
		to.Forwarding.Created--
	})
	f.wantError(reportCmd(dsns[0].Key), mail.Conflict, "no longer exists")
}

// fromElsewhere makes the forwarder a user who is not in this cluster.
func fromElsewhere(_ *spool.EnqueueFiltered, to *mail.Recipient) {
	to.Notify = mail.NotifyNever
	to.Forwarding.ForwardSource = mail.ForwardSource{Login: "bob", Created: 1}
}

func TestAReturnWithoutItsForwarderGoesToTheAddressee(t *testing.T) {
	f := newMoveFixture(t)
	f.do(reportCmd(f.failForward("account/a", fromElsewhere)[0].Key))
	if n := f.count(returnQueue); n != 2 {
		t.Errorf("the mailbox has %d messages, want the original and the report", n)
	}
	if dsns := f.pendingDSNs(); len(dsns) != 0 {
		t.Errorf("the addressee's own forward is paused: %+v", dsns)
	}
	f.verify()
}

func TestAReturnWaitsForAForwarderWhoIsMovingBack(t *testing.T) {
	for _, names := range []directory.Names{{Login: "bob"}, {Login: "firm", Mailboxes: []directory.MailboxNames{{Login: "bob"}}}} {
		f := newMoveFixture(t)
		report := reportCmd(f.failForward(homeQueue, fromElsewhere)[0].Key)
		f.do(cmd(move.Reserve{ID: "back", Account: move.Candidate{Names: names}, SecretHash: moveSecret.Hash()}))
		f.wantError(report, mail.Limit, "being moved")
	}
}

func TestADiscardedDSNReturnsItsForwardedCopy(t *testing.T) {
	for reported, want := range map[bool]int{false: 1, true: 0} {
		f := newMoveFixture(t)
		f.do(cmd(spool.DiscardDSN{Key: f.failForward(homeQueue, fromVerified)[0].Key, Reported: reported}))
		returns := slices.DeleteFunc(f.pendingDSNs(), func(dsn spool.PendingDSN) bool { return !dsn.IsReturn() })
		if len(returns) != want {
			t.Errorf("reported is %t: %d returns, want %d", reported, len(returns), want)
		}
		f.verify()
	}
}

func TestForgedSpamAndRejectionsByTheOwnServerAreNotReturned(t *testing.T) {
	f := newMoveFixture(t)
	f.do(accountCmd("bb", 1000))
	f.failForward("account/a", fromNull)
	dsns := f.failForward("account/bb", func(m *spool.EnqueueFiltered, to *mail.Recipient) {
		to.Notify = mail.NotifyNever
		m.Copies = []spool.Copy{{PrependHeaders: "X-Bsmtpd-Filter: v=1; " + spool.ForgedParam + ";\r\n"}}
	})
	if len(dsns) != 0 {
		t.Errorf("pending: %+v", dsns)
	}
	if dsns := f.failForward("account/bb", fromNull); len(dsns) != 1 {
		t.Errorf("pending after another customer's rejection: %+v", dsns)
	}
}

func TestOnlyTheBounceOfACustomersOwnMailExceedsTheirQuota(t *testing.T) {
	for _, authenticated := range []bool{false, true} {
		f := newMoveFixture(t)
		dsns := f.failForward(homeQueue, func(m *spool.EnqueueFiltered, _ *mail.Recipient) { m.Authenticated = authenticated })
		if out := f.do(reportCmd(dsns[0].Key)).(spool.EnqueueResult); (out.ID != 0) != authenticated {
			t.Errorf("authenticated is %t: %+v", authenticated, out)
		}
	}
}

func TestExpiredMailDoesNotQuoteTheReplyToAnotherMessage(t *testing.T) {
	f := newMoveFixture(t)
	f.enqueueTo(homeQueue)
	claim := f.do(cmd(spool.Claim{Queue: homeQueue, Node: "n", Cause: spool.CauseTimer, TTL: time.Minute})).(spool.ClaimResult)
	f.do(cmd(spool.Finish{Queue: homeQueue, Session: claim.Session, Outcome: spool.OutcomeDone, Began: f.at, Reason: "452 <private@home.example> is full"}))
	f.at = f.at.Add(30 * 24 * time.Hour)
	f.do(cmd(spool.Expire{Limit: 10}))
	if dsns := f.pendingDSNs(); len(dsns) != 1 || strings.Contains(dsns[0].To[0].Reply.Text, "private") {
		t.Errorf("pending: %+v", dsns)
	}
}

func TestAReturnReachesARestoredAccount(t *testing.T) {
	f := newMoveFixture(t)
	state := directory.RestoreState{AccountCreated: f.record("a").Created, Customer: 1}
	f.write(func(tx kv.Tx) error { return directory.PutRestoreState(tx, "a", state) })
	dsns := f.failForward(homeQueue, func(_ *spool.EnqueueFiltered, to *mail.Recipient) {
		to.Forwarding.Unverified = true
		to.Forwarding.Created = state.Customer
	})
	f.do(reportCmd(dsns[0].Key))
	if n := f.count(returnQueue); n != 2 {
		t.Errorf("the mailbox has %d messages, want the original and the report", n)
	}
}

func TestAnAliasDomainDoesNotReturnTheMailOfAFullMailbox(t *testing.T) {
	for forward, want := range map[mail.Address]int{"@a.example": 0, "team@a.example": 1} {
		f := newMoveFixture(t)
		const text = "too large for account bb"
		e := enqueueOf(text, homeQueue)
		to := mail.Recipient{Address: "bb@a.example", Forwarding: &mail.Forwarding{Login: "a", Forward: forward}}
		e.Targets = append(e.Targets, spool.Target{Queue: "mailbox/bb", To: []mail.Recipient{to}})
		c := cmd(intake.Message{Mail: spool.EnqueueFiltered{Enqueue: e}})
		c.data = []byte(text)
		f.do(c)
		if got := len(f.pendingDSNs()); got != want {
			t.Errorf("%s: %d returns, want %d", forward, got, want)
		}
	}
}

func TestABouncedVirusIsKeptInTheTrashAndNotReturned(t *testing.T) {
	for from, wantDSNs := range map[mail.Address]int{mail.Null: 0, "eva@world.example": 1} {
		f := newMoveFixture(t)
		f.do(accountCmd("bb", 1000))
		m := spool.EnqueueFiltered{Enqueue: enqueueOf("text", "account/bb")}
		m.Enqueue.Envelope.From = from
		source := mail.ForwardSource{Login: "a", Created: f.record("a").Created, Forward: "info@a.example"}
		m.Enqueue.Targets[0].To[0].Forwarding = &mail.Forwarding{ForwardSource: source}
		c := cmd(intake.Message{Mail: m})
		c.data = []byte("text")
		it := spool.Item{Queue: "account/bb", ID: f.do(c).(spool.EnqueueResult).ID}
		f.do(cmd(RecordRescan{Change: spool.ChangeVerdict{Item: it, Verdict: spool.FoundVirus, Virus: "Eicar"}}))
		f.do(cmd(spool.ActWithTrash{Action: spool.ActBounce, Items: []spool.Item{it}, By: "op"}))
		dsns := f.pendingDSNs()
		if len(dsns) != wantDSNs {
			t.Fatalf("from %q: pending: %+v", from, dsns)
		}
		for _, dsn := range dsns {
			f.do(cmd(spool.DiscardDSN{Key: dsn.Key}))
		}
		if dsns := f.pendingDSNs(); len(dsns) != 0 {
			t.Errorf("from %q: pending after the DSN was discarded: %+v", from, dsns)
		}
		f.do(cmd(spool.Act{Action: spool.ActRequeue, Items: []spool.Item{it}, By: "op"}))
		if msg, _, err := (spool.Reader{R: f.db}).Message(it.Queue, it.ID); err != nil || !msg.Hold.IsForVirus() {
			t.Errorf("from %q: requeued as %+v: %v", from, msg, err)
		}
		f.verify()
	}
}
