package machine

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// lifetimeFixture is a replica with one queued message for a domain whose queue lifetime is one day.
type lifetimeFixture struct {
	*replica
	now   mail.Time
	index uint64
	item  spool.Item
}

func newLifetimeFixture(t *testing.T) *lifetimeFixture {
	f := &lifetimeFixture{replica: newReplica(t, vfs.NewMem()), now: mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))}
	t.Cleanup(f.close)
	f.run(accountCmd("anna", 10_000))
	f.do(directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: "example.com", Login: "anna"}}}})
	f.do(spool.SetLifetimes{Domain: "example.com", Lifetimes: spool.Lifetimes{MaxAge: 24 * time.Hour}, By: "op"})
	f.item = spool.Item{Queue: "account/anna", ID: f.run(mailCmd("text", "account/anna")).(spool.EnqueueResult).ID}
	return f
}

func (f *lifetimeFixture) run(c Command) any {
	f.t.Helper()
	f.index++
	replies, _ := f.apply(f.index, entryOf(f.now, c))
	if err := replies[0][0].Err; err != nil {
		f.t.Fatal(err)
	}
	return replies[0][0].Value
}

func (f *lifetimeFixture) do(payload any) any { f.t.Helper(); return f.run(cmd(payload)) }

// attemptHourly makes one delivery attempt per hour with outcome o, and reports whether the message bounced.
func (f *lifetimeFixture) attemptHourly(hours int, o spool.Outcome) (bounced bool) {
	f.t.Helper()
	for range hours {
		f.now = f.now.Add(time.Hour)
		f.do(spool.Claim{Queue: f.item.Queue, Node: "n1", Session: 7, TTL: time.Minute})
		f.do(spool.Finish{Queue: f.item.Queue, Session: 7, Outcome: o, Began: f.now})
		if len(f.do(spool.EnforceLifetimes{Bounce: []spool.Item{f.item}}).(spool.EnforceResult).Bounced) > 0 {
			return true
		}
	}
	return false
}

func (f *lifetimeFixture) wantBounceAfterOneDay() {
	f.t.Helper()
	if f.attemptHourly(23, spool.OutcomeFailed) || !f.attemptHourly(1, spool.OutcomeFailed) {
		f.t.Error("the message must bounce after exactly a day of attempts")
	}
}

func TestMailThatARuleSuspendedHasADayOfAttempts(t *testing.T) {
	f := newLifetimeFixture(t)
	rule := f.do(rulebook.Add{Spec: rulebook.Spec{Action: rulebook.Suspend, When: rulebook.Conditions{Account: "anna"}}, By: "op", Reason: "a move"}).(rulebook.Rule)
	f.do(rulebook.HoldQueued{ID: rule.ID, Items: []spool.Item{f.item}})
	f.attemptHourly(30, spool.OutcomeFailed)
	f.do(rulebook.Remove{ID: rule.ID, By: "op"})
	f.do(rulebook.ReleaseSuspended{ID: rule.ID, Items: []spool.Item{f.item}})
	f.wantBounceAfterOneDay()
}

func TestMailReleasedWithOlderMemberGetsADayOfAttempts(t *testing.T) {
	f := newLifetimeFixture(t)
	f.do(spool.Act{Action: spool.ActHold, Items: []spool.Item{f.item}, By: "op"})
	f.attemptHourly(30, spool.OutcomeFailed)
	first := membership.Member{Node: "n1", Address: "192.0.2.1:7000", Serial: "01", Key: make([]byte, 32), NotAfter: f.now.Add(1000 * time.Hour), Protocol: 12}
	f.do(membership.InitCluster{Cluster: "00c0ffee00c0ffee", Authority: []byte("pem"), FirstMember: first})
	f.do(spool.Release{Action: spool.ActRelease, Items: []spool.Item{f.item}, By: "op"})
	f.do(membership.PutMember{Node: first.Node, Key: first.Key, Address: first.Address, Protocol: 13})
	f.wantBounceAfterOneDay()
}

func TestInconclusiveSessionIsNotAFailedAttempt(t *testing.T) {
	f := newLifetimeFixture(t)
	if f.attemptHourly(23, spool.OutcomeFailed) || f.attemptHourly(1, spool.OutcomeNothingSent) || f.attemptHourly(1, spool.OutcomeExpired) || !f.attemptHourly(1, spool.OutcomeFailed) {
		t.Error("the message must bounce at the first failed attempt after a day, and no earlier")
	}
}

func TestMailDoesNotExpireWhileTheLineIsClosed(t *testing.T) {
	f := newLifetimeFixture(t)
	f.index++
	f.apply(f.index, Header{At: f.now, Protocol: ProtocolVersion}.AppendTo(nil))
	f.do(directory.PutAccounts{By: "op", Items: []directory.PutAccount{{IfVersion: directory.AnyVersion, Account: directory.Account{Login: "anna", Access: directory.AccessADSL}}}})
	f.do(port25.AddComplaint{Login: "anna", Text: "spam"})
	f.do(port25.CloseLine{Login: "anna", Case: 1, Reason: "not fixed", Force: true})
	if f.attemptHourly(72, spool.OutcomeFailed) {
		t.Fatal("the message bounced while the line was closed")
	}
	f.do(port25.ReopenLine{Login: "anna", Reason: "fixed"})
	f.wantBounceAfterOneDay()
}
