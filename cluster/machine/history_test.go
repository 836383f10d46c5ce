package machine

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fixture is a replica with the accounts a and bb, a clock, and helpers for checking the history.
type fixture struct {
	*replica
	t    *testing.T
	at   mail.Time
	next uint64
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{replica: newReplica(t, vfs.NewMem()), t: t, at: mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC)), next: 1}
	t.Cleanup(f.close)
	f.do(accountCmd("a", 1000))
	f.do(accountCmd("bb", 10))
	return f
}

// do advances the clock by one second, applies a command that must succeed, and returns its result.
func (f *fixture) do(c Command) any {
	f.t.Helper()
	f.at = f.at.Add(time.Second)
	replies, _ := f.apply(f.next, entryOf(f.at, c))
	f.next++
	if r := replies[0][0]; r.Err != nil {
		f.t.Fatal(r.Err)
	}
	return replies[0][0].Value
}

// enqueueTo stores one message in the given queues, each with one recipient named after the queue.
func (f *fixture) enqueueTo(queues ...spool.QueueName) spool.EnqueueResult {
	f.t.Helper()
	body := "a message of 26 characters"
	c := EnqueueFiltered{Message: spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "s@world.example"}, Size: int64(len(body))}},
		History: history.Arrival{Client: netip.MustParseAddr("192.0.2.1"), Helo: "world.example"}}
	for _, q := range queues {
		c.Message.Enqueue.Targets = append(c.Message.Enqueue.Targets, spool.Target{Queue: q, To: []mail.Recipient{{Address: recipientFor(q)}}})
		c.Message.Copies = append(c.Message.Copies, spool.Copy{Expires: f.at.Add(time.Hour), QuarantineLimit: 1000})
		c.History.Decisions = append(c.History.Decisions, history.Decision{Reason: "of " + string(q)})
	}
	command := cmd(c)
	command.data = []byte(body)
	return f.do(command).(spool.EnqueueResult)
}

func recipientFor(q spool.QueueName) mail.Address {
	return mail.Address(strings.ReplaceAll(string(q), "/", "@") + ".example")
}

func (f *fixture) settle(q spool.QueueName, id mail.ID, status spool.DeliveryStatus, text string) {
	f.t.Helper()
	claim := f.do(cmd(spool.Claim{Queue: q, Node: "n", Cause: spool.CauseOperator, TTL: time.Minute})).(spool.ClaimResult)
	session := claim.Session
	results := []spool.Result{{ID: id, Remote: "mx.a.example", To: []spool.RecipientResult{{Address: recipientFor(q), Status: status, Reply: mail.Reply{Code: 250, Text: text}}}}}
	if status == spool.Failed {
		f.do(cmd(spool.SettleWithTrash{Queue: q, Session: session, Results: results}))
		results = nil
	}
	f.do(cmd(spool.Finish{Queue: q, Session: session, Outcome: spool.OutcomeDone, Began: f.at, Results: results, PrevAttempt: claim.PrevAttempt}))
}

// failAttempt records a delivery attempt that fails to reach the server.
func (f *fixture) failAttempt(q spool.QueueName, text string) {
	f.t.Helper()
	claim := f.do(cmd(spool.Claim{Queue: q, Node: "n", Cause: spool.CauseTimer, TTL: time.Minute})).(spool.ClaimResult)
	f.do(cmd(spool.Finish{Queue: q, Session: claim.Session, Outcome: spool.OutcomeFailed, Began: f.at, Reason: text}))
}

func (f *fixture) act(a spool.Action, q spool.QueueName, id mail.ID) {
	f.t.Helper()
	c := spool.Act{Action: a, By: "op", Reason: "asked", Items: []spool.Item{{Queue: q, ID: id}}}
	if a == spool.ActRemove || a == spool.ActBounce {
		f.do(cmd(spool.ActWithTrash(c)))
	} else {
		f.do(cmd(c))
	}
}

// wantHistory checks the history of a message. If id is 0, it checks the whole history, newest first.
func (f *fixture) wantHistory(id mail.ID, want string) {
	f.t.Helper()
	r := history.Reader{R: f.db}
	all, err := r.Lookup(history.AttemptID{ID: id}, "")
	if id == 0 {
		page, serr := r.Search(&history.Query{AllAccounts: true}, history.Cursor{}, 100)
		all, err = page.Entries, serr
	}
	var out []string
	for _, e := range all {
		s := fmt.Sprintf("%s %s %s", e.Login, e.Verdict, e.State)
		for _, e := range e.Events {
			s += fmt.Sprintf(", %s %v by %q: %s", e.Kind, e.To, e.By, e.Text)
			if e.LastFailureAt != 0 {
				s += fmt.Sprintf(", late: at %s %s", e.LastFailureAt.Std().UTC().Format(time.TimeOnly), e.LastFailure)
			}
		}
		out = append(out, s)
	}
	if got := strings.Join(out, "\n"); got != want || err != nil {
		f.t.Errorf("the history is\n%s\nwant\n%s\n(%v)", got, want, err)
	}
}

func TestHistoryRecordsMessageLifecycle(t *testing.T) {
	f := newFixture(t)
	const queue = spool.QueueName("account/a")
	id := f.enqueueTo(queue).ID
	f.wantHistory(id, "a accept waiting")
	f.settle(queue, id, spool.Sent, "thanks")
	f.wantHistory(id, `a accept delivered, delivered [account@a.example] by "mx.a.example": 250 thanks`)

	id = f.enqueueTo(queue).ID
	f.settle(queue, id, spool.Deferred, "busy")
	f.settle(queue, id, spool.Sent, "thanks")
	f.wantHistory(id, `a accept delivered, delivered [account@a.example] by "mx.a.example": 250 thanks, late: at 08:00:07 250 busy`)
	id = f.enqueueTo(queue).ID
	f.settle(queue, id, spool.Sent, "thanks") // a deferral before the message arrived did not delay it
	f.wantHistory(id, `a accept delivered, delivered [account@a.example] by "mx.a.example": 250 thanks`)

	late := f.enqueueTo(queue).ID
	f.failAttempt(queue, "no route to host")
	id = f.enqueueTo(queue).ID // the server is reachable again
	f.settle(queue, id, spool.Sent, "thanks")
	f.wantHistory(id, `a accept delivered, delivered [account@a.example] by "mx.a.example": 250 thanks`)
	f.wantHistory(late, "a accept waiting")

	id = f.enqueueTo(queue).ID
	f.settle(queue, id, spool.Deferred, "later") // stays queued
	f.wantHistory(id, "a accept waiting")
	f.act(spool.ActRemove, queue, id)
	f.act(spool.ActRequeue, queue, id)
	f.settle(queue, id, spool.Failed, "no")
	f.act(spool.ActRequeue, queue, id)
	f.act(spool.ActBounce, queue, id)
	f.act(spool.ActPurge, queue, id)
	f.wantHistory(id, `a accept returned, removed [account@a.example] by "op": asked, restored [account@a.example] by "op": asked, `+
		`returned [account@a.example] by "mx.a.example": 250 no, restored [account@a.example] by "op": asked, `+
		`returned [account@a.example] by "op": asked, purged [account@a.example] by "op": asked`)
}

func TestHistoryRecordsQuarantine(t *testing.T) {
	f := newFixture(t)
	const quarantine = spool.QueueName("quarantine/a")
	id := f.enqueueTo(quarantine).ID
	f.wantHistory(id, "a quarantine quarantined")
	f.do(cmd(spool.ReleaseQuarantine{By: "op", Items: []spool.ReleaseItem{{Item: spool.Item{Queue: quarantine, ID: id},
		Targets: []spool.Target{{Queue: "account/a", To: []mail.Recipient{{Address: recipientFor(quarantine)}}}}}}}))
	f.wantHistory(id, `a quarantine waiting, released [quarantine@a.example] by "op": `)

	mixed := f.enqueueTo(quarantine, "account/a").ID // one of two recipients is quarantined
	f.wantHistory(mixed, `a accept quarantined, quarantined [quarantine@a.example] by "": of quarantine/a`)
	f.act(spool.ActRemove, quarantine, mixed)
	f.act(spool.ActRequeue, quarantine, mixed)
	f.at = f.at.Add(25 * time.Hour)
	f.do(cmd(spool.Expire{Limit: 100}))
	f.wantHistory(mixed, `a accept waiting, quarantined [quarantine@a.example] by "": of quarantine/a, removed [quarantine@a.example] by "op": asked, `+
		`restored [quarantine@a.example] by "op": asked, quarantined [quarantine@a.example] by "": , expired [quarantine@a.example] by "": `)
}

func TestHistoryRecordsOverQuota(t *testing.T) {
	f := newFixture(t)
	if out := f.enqueueTo("account/bb"); out.ID != 0 {
		t.Fatalf("%+v", out)
	}
	f.wantHistory(0, "bb reject refused")
	if out := f.enqueueTo("quarantine/a", "account/bb"); out.ID != 0 { // the whole message is rejected
		t.Fatalf("%+v", out)
	}
	f.wantHistory(0, "a reject refused\nbb reject refused\nbb reject refused")
	id := f.enqueueTo("account/a", "account/bb", "account/nobody", "out/x.example").ID
	f.wantHistory(id, "a accept waiting\n"+`bb accept returned, returned [account@bb.example] by "": there is no room: 0B of 10B are used`)
}

// While some member does not support the history, the cluster uses the older commands. These must write the same
// records as on older builds.
func TestOlderCommandsLeaveNoHistory(t *testing.T) {
	f := newFixture(t)
	out := f.do(mailCmd("a letter", "account/a")).(spool.EnqueueResult)
	f.act(spool.ActRemove, "account/a", out.ID)
	var err error
	for k := range f.db.Scan([]byte("H"), []byte("I"), &err) {
		t.Errorf("there is a row %q", k)
	}
	if err != nil {
		t.Error(err)
	}
}

func TestAccountRemovalDeletesHistory(t *testing.T) {
	f := newFixture(t)
	f.do(accountCmd("ccc", 1000))
	id := f.enqueueTo("account/ccc").ID
	f.settle("account/ccc", id, spool.Sent, "thanks")
	f.do(cmd(directory.RemoveAccount{Login: "ccc", By: "op"}))
	f.do(accountCmd("ccc", 1000)) // another customer with the same login
	f.wantHistory(id, "")
	f.wantHistory(0, "")
}

func TestRefusalForRemovedAccountHasNoOwner(t *testing.T) {
	f := newFixture(t)
	f.do(cmd(history.RecordRefusals{Attempts: []history.Attempt{{Login: "a", Verdict: history.Defer}, {Login: "gone", Verdict: history.Reject}}}))
	f.wantHistory(0, " reject refused\na defer refused")
}

// One log entry may remove an account, create another with the same login, and store mail for both.
func TestReusedLoginStartsWithEmptyHistory(t *testing.T) {
	f := newFixture(t)
	msg := func() Command {
		c := cmd(EnqueueFiltered{Message: spool.EnqueueFiltered{Enqueue: spool.Enqueue{Size: 20, Targets: []spool.Target{
			{Queue: "account/bb", To: []mail.Recipient{{Address: "to@bb.example"}}}}}}})
		c.data = []byte("20 characters, or so")
		return c
	}
	f.apply(f.next, entryOf(f.at, msg(), msg(), cmd(directory.RemoveAccount{Login: "bb", By: "op"}), accountCmd("bb", 1000), msg()))
	f.wantHistory(0, "bb accept waiting")
}

// Outbound mail bounces if it is undeliverable for five days. The history must show the bounce instead of listing
// the message as waiting forever.
func TestHistoryRecordsOutboundBounce(t *testing.T) {
	f := newFixture(t)
	const outbound = spool.QueueName("out/x.example")
	c := cmd(EnqueueFiltered{Message: spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "a@a.example"}, Size: 4,
		Targets: []spool.Target{{Queue: outbound, To: []mail.Recipient{{Address: recipientFor(outbound)}}}}}, Copies: []spool.Copy{{Sender: &spool.Sender{Login: "a"}}}},
		History: history.Arrival{Client: netip.MustParseAddr("192.0.2.1"), Decisions: make([]history.Decision, 1)}})
	c.data = []byte("text")
	id := f.do(c).(spool.EnqueueResult).ID
	f.wantHistory(id, "a accept waiting")
	f.at = f.at.Add(6 * 24 * time.Hour)
	f.do(cmd(spool.Expire{Limit: 100, ReportBounces: true}))
	f.wantHistory(id, `a accept returned, returned [out@x.example.example] by "": `)
}
