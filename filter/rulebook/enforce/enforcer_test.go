package enforce

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
	"bsmtpd/test/measure"
)

const noon = mail.Time(1_800_000_000_000_000)

// fakeNode is a Cluster that provides only rules and accounts.
type fakeNode struct {
	Cluster
	tx      kv.Tx
	version uint64
	reads   int
}

func (n *fakeNode) Rulebook() rulebook.Reader   { n.reads++; return rulebook.Reader{R: n.tx} }
func (n *fakeNode) Directory() directory.Reader { return directory.Reader{R: n.tx} }
func (n *fakeNode) RulesVersion() uint64        { return n.version }
func (n *fakeNode) Now() mail.Time              { return noon }

func newEnforcer(t *testing.T, specs ...rulebook.Spec) (*Enforcer, *fakeNode) {
	store, err := kv.Open("rows", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	tx := store.Begin()
	t.Cleanup(func() { tx.Discard(); store.Close() })
	for _, spec := range specs {
		if _, err := (rulebook.Add{Spec: spec, Reason: "a test"}).Apply(tx, noon); err != nil {
			t.Fatal(err)
		}
	}
	n := &fakeNode{tx: tx}
	return New(Deps{Cluster: n, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()}), n
}

func TestWithoutRulesAMessageCostsNoRowAndNoMemory(t *testing.T) {
	e, n := newEnforcer(t)
	ctx, data, queued := t.Context(), strings.NewReader(""), &spool.Message{}
	cost := measure.Warm(t, 5, func() {
		e.CheckRecipient(ctx, rulebook.Mail{To: "info@jansen.example"})
		e.CheckMessage(ctx, spool.EnqueueFiltered{}, history.Arrival{}, data)
		e.BlocksDelivery(queued)
	})
	if cost.Allocations != 0 || n.reads != 1 {
		t.Errorf("%v allocations; the rules were read %d times", cost.Allocations, n.reads)
	}
}

func TestStaleNodeNeverRejectsPermanently(t *testing.T) {
	e, n := newEnforcer(t, rulebook.Spec{Action: rulebook.Refuse, Permanent: true})
	for _, c := range []struct {
		barrier func(context.Context) error
		code    int
	}{
		{func(context.Context) error { return nil }, 550},
		{func(context.Context) error { return errors.New("no leader") }, 451},
		{func(context.Context) error { // another node has removed the rule
			n.version++
			_, err := rulebook.Remove{ID: 1}.Apply(n.tx, noon)
			return err
		}, 0},
	} {
		e.ReadBarrier = c.barrier
		rej := &policy.Rejection{}
		if err := e.CheckRecipient(t.Context(), rulebook.Mail{To: "info@jansen.example"}); errors.As(err, &rej) != (err != nil) || rej.Code != c.code {
			t.Errorf("%v, want %d", err, c.code)
		}
	}
}

func TestForwardedMailIsHeldByTheAddressThatItCameFor(t *testing.T) {
	e, _ := newEnforcer(t, rulebook.Spec{Action: rulebook.Hold, When: rulebook.Conditions{Domain: "jansen.example", Subject: "überfällig"}})
	data := strings.NewReader("Subject: =?utf-8?q?=C3=9Cberf=C3=A4llig?=\r\n\r\n")
	cmd := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Size: data.Size(), Targets: []spool.Target{
		{Queue: "account/bakker", To: []mail.Recipient{{Address: "info@bakker.example"}}},
		{Queue: "out/home.example", To: []mail.Recipient{{Address: "jan@home.example"}}}}}}
	arrival := history.Arrival{Forwards: []history.Forward{{Login: "jansen", From: "info@jansen.example", To: []mail.Address{"jan@home.example"}}}}
	s, err := e.CheckMessage(t.Context(), cmd, arrival, data)
	matches := s.Matches
	if err != nil || len(matches) != 1 || len(matches[0].Targets) != 1 || matches[0].Targets[0] != 1 || data.Len() != int(data.Size()) {
		t.Errorf("%+v, %v; %d bytes are left to be read", matches, err, data.Len())
	}
}

func TestLimitIgnoresForwardTargets(t *testing.T) {
	limit := func(domain string) rulebook.Spec {
		return rulebook.Spec{Action: rulebook.Limit, Rate: 1, Period: rulebook.MinPeriod, When: rulebook.Conditions{Domain: domain}}
	}
	e, _ := newEnforcer(t, limit("home.example"), limit("jansen.example"))
	cmd := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: []spool.Target{{Queue: "out/home.example", To: []mail.Recipient{{Address: "jan@home.example"}}}}}}
	arrival := history.Arrival{Forwards: []history.Forward{{Login: "jansen", From: "info@jansen.example", To: []mail.Address{"jan@home.example"}}}}
	if s, err := e.CheckMessage(t.Context(), cmd, arrival, nil); err != nil || len(s.Matches) != 1 || s.Matches[0].ID != 2 {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestHoldRuleCoversUnscannedAndQuarantinedMail(t *testing.T) {
	e, n := newEnforcer(t, rulebook.Spec{Action: rulebook.Hold, When: rulebook.Conditions{Account: "jansen"}})
	m := spool.Message{Queue: "account/jansen", To: make([]spool.Recipient, 1)}
	if !e.BlocksDelivery(&m) {
		t.Error("delivery is not blocked while the queues are scanned")
	}
	if _, _, err := (rulebook.Advance{ID: 1, To: rulebook.StageApplied}).Apply(n.tx, noon); err != nil || e.BlocksDelivery(&m) {
		t.Error("what is released afterwards does not go:", err)
	}
	for login, want := range map[mail.Login]rulebook.ID{"jansen": 1, "bakker": 0} {
		m.Queue = spool.QuarantineQueue(login)
		if id, err := e.WouldHold(m); id != want || err != nil {
			t.Errorf("%s: %s, %v", m.Queue, id, err)
		}
	}
}

func TestRuleAgainstIgnoresRulesForSomeSenders(t *testing.T) {
	refuse := func(c rulebook.Conditions) rulebook.Spec { return rulebook.Spec{Action: rulebook.Refuse, When: c} }
	e, _ := newEnforcer(t,
		refuse(rulebook.Conditions{Sender: "<>"}),
		refuse(rulebook.Conditions{Subject: "*offer*"}),
		refuse(rulebook.Conditions{Recipient: "old@jansen.example"}))
	for to, want := range map[mail.Address]rulebook.ID{"info@jansen.example": 0, "old@jansen.example": 3} {
		rule, err := e.RuleAgainst(to, spool.AccountQueue("jansen"))
		if err != nil {
			t.Fatal(err)
		}
		if got := cmp.Or(rule, &rulebook.Rule{}).ID; got != want {
			t.Errorf("%s: %s, want %s", to, got, want)
		}
		err = e.CheckRecipient(t.Context(), rulebook.Mail{From: "anna@world.example", To: to, Queue: spool.AccountQueue("jansen")})
		if (err != nil) != (want != 0) {
			t.Errorf("%s at RCPT: %v", to, err)
		}
	}
}
