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

// desk is a replica whose history somebody looks at.
type desk struct {
	*replica
	t    *testing.T
	at   mail.Time
	next uint64
}

func newDesk(t *testing.T) *desk {
	d := &desk{replica: newReplica(t, vfs.NewMem()), t: t, at: mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC)), next: 1}
	t.Cleanup(d.close)
	d.do(accountCmd("a", 1000))
	d.do(accountCmd("bb", 10))
	return d
}

// do applies one command a second later.
func (d *desk) do(c Command) any {
	d.t.Helper()
	d.at = d.at.Add(time.Second)
	replies, _ := d.apply(d.next, entryOf(d.at, c))
	d.next++
	if r := replies[0][0]; r.Err != nil {
		d.t.Fatal(r.Err)
	}
	return replies[0][0].Value
}

// mail brings a message for queues, each with one recipient who has its name.
func (d *desk) mail(queues ...spool.QueueName) spool.EnqueueResult {
	d.t.Helper()
	body := "a message of 26 characters"
	c := Arrive{Message: spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "s@world.example"}, Size: int64(len(body))}},
		History: history.Arrival{Client: netip.MustParseAddr("192.0.2.1"), Helo: "world.example"}}
	for _, q := range queues {
		c.Message.Enqueue.Targets = append(c.Message.Enqueue.Targets, spool.Target{Queue: q, To: []mail.Recipient{{Address: to(q)}}})
		c.Message.Copies = append(c.Message.Copies, spool.Copy{Expires: d.at.Add(time.Hour), QuarantineLimit: 1000})
		c.History.Decisions = append(c.History.Decisions, history.Decision{Reason: "of " + string(q)})
	}
	command := cmd(c)
	command.beside = []byte(body)
	return d.do(command).(spool.EnqueueResult)
}

func to(q spool.QueueName) mail.Address {
	return mail.Address(strings.ReplaceAll(string(q), "/", "@") + ".example")
}

func (d *desk) settle(q spool.QueueName, id mail.ID, fate spool.DeliveryStatus, words string) {
	d.t.Helper()
	claim := d.do(cmd(spool.Claim{Queue: q, Node: "n", Cause: spool.CauseOperator, TTL: time.Minute})).(spool.ClaimResult)
	session := claim.Session
	results := []spool.Result{{ID: id, Remote: "mx.a.example", To: []spool.RecipientResult{{Address: to(q), Status: fate, Reply: mail.Reply{Code: 250, Text: words}}}}}
	if fate == spool.Failed {
		d.do(cmd(spool.SettleWithTrash{Queue: q, Session: session, Results: results}))
		results = nil
	}
	d.do(cmd(spool.Finish{Queue: q, Session: session, Outcome: spool.OutcomeDone, Began: d.at, Results: results, PrevAttempt: claim.PrevAttempt}))
}

// fail lets an attempt find no server.
func (d *desk) fail(q spool.QueueName, words string) {
	d.t.Helper()
	claim := d.do(cmd(spool.Claim{Queue: q, Node: "n", Cause: spool.CauseTimer, TTL: time.Minute})).(spool.ClaimResult)
	d.do(cmd(spool.Finish{Queue: q, Session: claim.Session, Outcome: spool.OutcomeFailed, Began: d.at, Reason: words}))
}

func (d *desk) act(a spool.Action, q spool.QueueName, id mail.ID) {
	d.t.Helper()
	c := spool.Act{Action: a, By: "op", Reason: "asked", Items: []spool.Item{{Queue: q, ID: id}}}
	if a == spool.ActRemove || a == spool.ActBounce {
		d.do(cmd(spool.ActWithTrash(c)))
	} else {
		d.do(cmd(c))
	}
}

// tells compares what the history has of a message, newest first where id is 0.
func (d *desk) tells(id mail.ID, want string) {
	d.t.Helper()
	r := history.Reader{R: d.db}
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
		d.t.Errorf("the history tells\n%s\nwant\n%s\n(%v)", got, want, err)
	}
}

func TestTheHistoryTellsAMessagesWay(t *testing.T) {
	d := newDesk(t)
	const queue = spool.QueueName("account/a")
	id := d.mail(queue).ID
	d.tells(id, "a accept waiting")
	d.settle(queue, id, spool.Sent, "thanks")
	d.tells(id, `a accept delivered, delivered [account@a.example] by "mx.a.example": 250 thanks`)

	id = d.mail(queue).ID
	d.settle(queue, id, spool.Deferred, "busy")
	d.settle(queue, id, spool.Sent, "thanks")
	d.tells(id, `a accept delivered, delivered [account@a.example] by "mx.a.example": 250 thanks, late: at 08:00:07 250 busy`)
	id = d.mail(queue).ID
	d.settle(queue, id, spool.Sent, "thanks") // what was busy before it came did not keep it
	d.tells(id, `a accept delivered, delivered [account@a.example] by "mx.a.example": 250 thanks`)

	late := d.mail(queue).ID
	d.fail(queue, "no route to host")
	id = d.mail(queue).ID // the server is on again
	d.settle(queue, id, spool.Sent, "thanks")
	d.tells(id, `a accept delivered, delivered [account@a.example] by "mx.a.example": 250 thanks`)
	d.tells(late, "a accept waiting")

	id = d.mail(queue).ID
	d.settle(queue, id, spool.Deferred, "later") // stands in the queue
	d.tells(id, "a accept waiting")
	d.act(spool.ActRemove, queue, id)
	d.act(spool.ActRequeue, queue, id)
	d.settle(queue, id, spool.Failed, "no")
	d.act(spool.ActRequeue, queue, id)
	d.act(spool.ActBounce, queue, id)
	d.act(spool.ActPurge, queue, id)
	d.tells(id, `a accept returned, removed [account@a.example] by "op": asked, restored [account@a.example] by "op": asked, `+
		`returned [account@a.example] by "mx.a.example": 250 no, restored [account@a.example] by "op": asked, `+
		`returned [account@a.example] by "op": asked, purged [account@a.example] by "op": asked`)
}

func TestTheHistoryTellsOfTheQuarantine(t *testing.T) {
	d := newDesk(t)
	const kept = spool.QueueName("quarantine/a")
	id := d.mail(kept).ID
	d.tells(id, "a quarantine quarantined")
	d.do(cmd(spool.ReleaseQuarantine{By: "op", Items: []spool.ReleaseItem{{Item: spool.Item{Queue: kept, ID: id},
		Targets: []spool.Target{{Queue: "account/a", To: []mail.Recipient{{Address: to(kept)}}}}}}}))
	d.tells(id, `a quarantine waiting, released [quarantine@a.example] by "op": `)

	some := d.mail(kept, "account/a").ID // one of two recipients
	d.tells(some, `a accept quarantined, quarantined [quarantine@a.example] by "": of quarantine/a`)
	d.act(spool.ActRemove, kept, some)
	d.act(spool.ActRequeue, kept, some)
	d.at = d.at.Add(25 * time.Hour)
	d.do(cmd(spool.Expire{Limit: 100}))
	d.tells(some, `a accept waiting, quarantined [quarantine@a.example] by "": of quarantine/a, removed [quarantine@a.example] by "op": asked, `+
		`restored [quarantine@a.example] by "op": asked, quarantined [quarantine@a.example] by "": , expired [quarantine@a.example] by "": `)
}

func TestTheHistoryTellsWhoHadNoRoom(t *testing.T) {
	d := newDesk(t)
	if out := d.mail("account/bb"); out.ID != 0 {
		t.Fatalf("%+v", out)
	}
	d.tells(0, "bb reject refused")
	if out := d.mail("quarantine/a", "account/bb"); out.ID != 0 { // and so nobody gets it
		t.Fatalf("%+v", out)
	}
	d.tells(0, "a reject refused\nbb reject refused\nbb reject refused")
	id := d.mail("account/a", "account/bb", "account/nobody", "out/x.example").ID
	d.tells(id, "a accept waiting\n"+`bb accept returned, returned [account@bb.example] by "": there is no room: 0B of 10B are used`)
}

// A cluster whose members do not all know the history goes on with the commands of before,
// and those write what they always wrote.
func TestOlderCommandsLeaveNoHistory(t *testing.T) {
	d := newDesk(t)
	out := d.do(mailCmd("a letter", "account/a")).(spool.EnqueueResult)
	d.act(spool.ActRemove, "account/a", out.ID)
	var err error
	for k := range d.db.Scan([]byte("H"), []byte("I"), &err) {
		t.Errorf("there is a row %q", k)
	}
	if err != nil {
		t.Error(err)
	}
}

func TestTheHistoryLeavesOnTheWayBack(t *testing.T) {
	d := newDesk(t)
	for range 5 {
		d.mail("account/a")
	}
	if newer, err := d.m.HasNewer(d.db.Begin()); !newer || err != nil {
		t.Error("there is nothing to take back:", err)
	}
	for done := (SteppedBack{More: true}); done.More; {
		done = d.do(cmd(StepBack{Most: 3, After: done.Last, Copies: done.Copies})).(SteppedBack)
	}
	d.tells(0, "")
	if newer, err := d.m.HasNewer(d.db.Begin()); newer || err != nil {
		t.Error("something is left:", err)
	}
}

func TestTheHistoryLeavesWithTheAccount(t *testing.T) {
	d := newDesk(t)
	d.do(accountCmd("ccc", 1000))
	id := d.mail("account/ccc").ID
	d.settle("account/ccc", id, spool.Sent, "thanks")
	d.do(cmd(directory.RemoveAccount{Login: "ccc", By: "op"}))
	d.do(accountCmd("ccc", 1000)) // another customer
	d.tells(id, "")
	d.tells(0, "")
}

func TestARefusalForAnAccountThatHasGoneIsNobodys(t *testing.T) {
	d := newDesk(t)
	d.do(cmd(history.RecordRefusals{Attempts: []history.Attempt{{Login: "a", Verdict: history.Defer}, {Login: "gone", Verdict: history.Reject}}}))
	d.tells(0, " reject refused\na defer refused")
}

// A log entry may hold an account's removal, its successor, and mail for either.
func TestASuccessorsHistoryBeginsWithHim(t *testing.T) {
	d := newDesk(t)
	letter := func() Command {
		c := cmd(Arrive{Message: spool.EnqueueFiltered{Enqueue: spool.Enqueue{Size: 20, Targets: []spool.Target{
			{Queue: "account/bb", To: []mail.Recipient{{Address: "to@bb.example"}}}}}}})
		c.beside = []byte("20 characters, or so")
		return c
	}
	d.apply(d.next, entryOf(d.at, letter(), letter(), cmd(directory.RemoveAccount{Login: "bb", By: "op"}), accountCmd("bb", 1000), letter()))
	d.tells(0, "bb accept waiting")
}

// While a member knows no quarantine, a message goes where it would go without a filter, and
// whoever brings it hears of each of his targets.
func TestWithoutAQuarantineACustomerGetsOneCopyForAll(t *testing.T) {
	to := func(a ...mail.Address) (out []mail.Recipient) {
		for _, one := range a {
			out = append(out, mail.Recipient{Address: one})
		}
		return out
	}
	c := Arrive{Message: spool.EnqueueFiltered{Enqueue: spool.Enqueue{Size: 4, Targets: []spool.Target{
		{Queue: "account/anna", To: to("one")}, {Queue: "quarantine/anna", To: to("other")}, {Queue: "quarantine/berta", To: to("third")}}}}}
	m, answer := c.Plain()
	if got := fmt.Sprint(m.Targets); got != fmt.Sprint([]spool.Target{{Queue: "account/anna", To: to("one", "other")}, {Queue: "account/berta", To: to("third")}}) {
		t.Errorf("it goes to %s", got)
	}
	if len(c.Message.Enqueue.Targets[0].To) != 1 {
		t.Error("the message itself was changed")
	}
	full := spool.TargetResult{Refusal: spool.OverQuota}
	if got := answer(spool.EnqueueResult{ID: 7, Targets: []spool.TargetResult{{}, full}}); got.ID != 7 || fmt.Sprint(got.Targets) != fmt.Sprint([]spool.TargetResult{{}, {}, full}) {
		t.Errorf("the answer is %+v", got)
	}
}

// A customer's mail that nobody took for five days has gone back: it does not wait for ever in the
// eyes of who looks for it.
func TestTheHistoryTellsThatMailToTheWorldWentBack(t *testing.T) {
	d := newDesk(t)
	const world = spool.QueueName("out/x.example")
	c := cmd(Arrive{Message: spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "a@a.example"}, Size: 4,
		Targets: []spool.Target{{Queue: world, To: []mail.Recipient{{Address: to(world)}}}}}, Copies: []spool.Copy{{Sender: &spool.Sender{Login: "a"}}}},
		History: history.Arrival{Client: netip.MustParseAddr("192.0.2.1"), Decisions: make([]history.Decision, 1)}})
	c.beside = []byte("text")
	id := d.do(c).(spool.EnqueueResult).ID
	d.tells(id, "a accept waiting")
	d.at = d.at.Add(6 * 24 * time.Hour)
	d.do(cmd(spool.Expire{Limit: 100, ReportBounces: true}))
	d.tells(id, `a accept returned, returned [out@x.example.example] by "": `)
}
