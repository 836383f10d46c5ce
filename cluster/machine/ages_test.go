package machine

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/membership"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// aged is an account with one message, whose domain has a greatest age of a day.
type aged struct {
	*replica
	now   mail.Time
	index uint64
	item  spool.Item
}

func newAged(t *testing.T) *aged {
	a := &aged{replica: newReplica(t, vfs.NewMem()), now: mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))}
	t.Cleanup(a.close)
	a.run(accountCmd("anna", 10_000))
	a.do(directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: "example.com", Login: "anna"}}}})
	a.do(spool.SetLifetimes{Domain: "example.com", Lifetimes: spool.Lifetimes{MaxAge: 24 * time.Hour}, By: "op"})
	a.item = spool.Item{Queue: "account/anna", ID: a.run(mailCmd("text", "account/anna")).(spool.EnqueueResult).ID}
	return a
}

func (a *aged) run(c Command) any {
	a.t.Helper()
	a.index++
	replies, _ := a.apply(a.index, entryOf(a.now, c))
	if err := replies[0][0].Err; err != nil {
		a.t.Fatal(err)
	}
	return replies[0][0].Value
}

func (a *aged) do(fields any) any { a.t.Helper(); return a.run(cmd(fields)) }

// tries makes an attempt in each hour, and reports whether the message has gone back.
func (a *aged) tries(hours int, o spool.Outcome) (back bool) {
	a.t.Helper()
	for range hours {
		a.now = a.now.Add(time.Hour)
		a.do(spool.Claim{Queue: a.item.Queue, Node: "n1", Session: 7, TTL: time.Minute})
		a.do(spool.Finish{Queue: a.item.Queue, Session: 7, Outcome: o, Began: a.now})
		if len(a.do(spool.EnforceLifetimes{Bounce: []spool.Item{a.item}}).(spool.EnforceResult).Bounced) > 0 {
			return true
		}
	}
	return false
}

func (a *aged) hasADay() {
	a.t.Helper()
	if a.tries(23, spool.OutcomeFailed) || !a.tries(1, spool.OutcomeFailed) {
		a.t.Error("it does not go back after a day of attempts")
	}
}

func TestMailThatARuleSuspendedHasADayOfAttempts(t *testing.T) {
	a := newAged(t)
	rule := a.do(rulebook.Add{Terms: rulebook.Terms{Action: rulebook.Suspend, When: rulebook.Conditions{Account: "anna"}}, By: "op", Reason: "a move"}).(rulebook.Rule)
	a.do(rulebook.Catch{ID: rule.ID, Items: []spool.Item{a.item}})
	a.tries(30, spool.OutcomeFailed)
	a.do(rulebook.Remove{ID: rule.ID, By: "op"})
	a.do(rulebook.Free{ID: rule.ID, Items: []spool.Item{a.item}})
	a.hasADay()
}

func TestMailThatIsReleasedBesideAnOlderMemberHasADayOfAttempts(t *testing.T) {
	a := newAged(t)
	a.do(spool.Act{Action: spool.ActHold, Items: []spool.Item{a.item}, By: "op"})
	a.tries(30, spool.OutcomeFailed)
	first := membership.Member{Node: "n1", Address: "192.0.2.1:7000", Serial: "01", Key: make([]byte, 32), Until: a.now.Add(1000 * time.Hour), Speaks: 12}
	a.do(membership.Found{Cluster: "00c0ffee00c0ffee", Authority: []byte("pem"), First: first})
	a.do(spool.Release{Action: spool.ActRelease, Items: []spool.Item{a.item}, By: "op"})
	a.do(membership.PutMember{Node: first.Node, Key: first.Key, Address: first.Address, Speaks: 13})
	a.hasADay()
}

func TestASessionThatLearnedNothingIsNoFailedAttempt(t *testing.T) {
	a := newAged(t)
	if a.tries(23, spool.OutcomeFailed) || a.tries(1, spool.OutcomeNothingSent) || a.tries(1, spool.OutcomeExpired) || !a.tries(1, spool.OutcomeFailed) {
		t.Error("it does not go back with the first attempt that fails")
	}
}
