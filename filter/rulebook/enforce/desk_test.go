package enforce

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const noon = mail.Time(1_800_000_000_000_000)

// node has rules, and nothing else.
type node struct {
	Cluster
	rows    kv.Tx
	version uint64
	reads   int
	behind  int // levels, of the oldest member
}

func (n *node) Rulebook() rulebook.Reader { n.reads++; return rulebook.Reader{R: n.rows} }
func (n *node) RulesVersion() uint64      { return n.version }
func (n *node) Now() mail.Time            { return noon }

func (n *node) Speaks() (int, error) { return rulebook.Level - n.behind, nil }

func newDesk(t *testing.T, terms ...rulebook.Terms) (*Desk, *node) {
	store, err := kv.Open("rows", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	tx := store.Begin()
	t.Cleanup(func() { tx.Discard(); store.Close() })
	for _, one := range terms {
		if _, err := (rulebook.Add{Terms: one, Reason: "a test"}).Apply(tx, noon); err != nil {
			t.Fatal(err)
		}
	}
	n := &node{rows: tx}
	return New(Deps{Cluster: n, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()}), n
}

func TestWithoutRulesAMessageCostsNoRowAndNoMemory(t *testing.T) {
	d, n := newDesk(t)
	ctx, text, queued := t.Context(), strings.NewReader(""), &spool.Message{}
	allocs := testing.AllocsPerRun(100, func() {
		d.Recipient(ctx, rulebook.Mail{To: "info@jansen.example"})
		d.Message(ctx, spool.EnqueueFiltered{}, history.Arrival{}, text)
		d.Stops(queued)
	})
	if allocs != 0 || n.reads != 1 {
		t.Errorf("%v allocations; the rules were read %d times", allocs, n.reads)
	}
}

func TestANodeThatMayBeBehindRefusesNothingForGood(t *testing.T) {
	d, n := newDesk(t, rulebook.Terms{Action: rulebook.Refuse, Permanent: true})
	for _, c := range []struct {
		fresh func(context.Context) error
		code  int
	}{
		{func(context.Context) error { return nil }, 550},
		{func(context.Context) error { return errors.New("no leader") }, 451},
		{func(context.Context) error { n.behind = 1; return nil }, 451},
		{func(context.Context) error { // another node has removed it
			n.version, n.behind = n.version+1, 0
			_, err := rulebook.Remove{ID: 1}.Apply(n.rows, noon)
			return err
		}, 0},
	} {
		d.Fresh = c.fresh
		no := &policy.Rejection{}
		if err := d.Recipient(t.Context(), rulebook.Mail{To: "info@jansen.example"}); errors.As(err, &no) != (err != nil) || no.Code != c.code {
			t.Errorf("%v, want %d", err, c.code)
		}
	}
}

func TestForwardedMailIsHeldByTheAddressThatItCameFor(t *testing.T) {
	d, _ := newDesk(t, rulebook.Terms{Action: rulebook.Hold, When: rulebook.Conditions{Domain: "jansen.example", Subject: "überfällig"}})
	text := strings.NewReader("Subject: =?utf-8?q?=C3=9Cberf=C3=A4llig?=\r\n\r\n")
	a := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Size: text.Size(), Targets: []spool.Target{
		{Queue: "account/bakker", To: []mail.Recipient{{Address: "info@bakker.example"}}},
		{Queue: "out/home.example", To: []mail.Recipient{{Address: "jan@home.example"}}}}}}
	seen := history.Arrival{Forwards: []history.Forward{{Login: "jansen", From: "info@jansen.example", To: []mail.Address{"jan@home.example"}}}}
	s, err := d.Message(t.Context(), a, seen, text)
	marks := s.Marks
	if err != nil || len(marks) != 1 || len(marks[0].Targets) != 1 || marks[0].Targets[0] != 1 || text.Len() != int(text.Size()) {
		t.Errorf("%+v, %v; %d bytes are left to be read", marks, err, text.Len())
	}
}

func TestALimitCountsOnlyThoseWhomTheSenderNames(t *testing.T) {
	limit := func(domain string) rulebook.Terms {
		return rulebook.Terms{Action: rulebook.Limit, Rate: 1, Period: rulebook.MinPeriod, When: rulebook.Conditions{Domain: domain}}
	}
	d, _ := newDesk(t, limit("home.example"), limit("jansen.example"))
	a := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: []spool.Target{{Queue: "out/home.example", To: []mail.Recipient{{Address: "jan@home.example"}}}}}}
	seen := history.Arrival{Forwards: []history.Forward{{Login: "jansen", From: "info@jansen.example", To: []mail.Address{"jan@home.example"}}}}
	if s, err := d.Message(t.Context(), a, seen, nil); err != nil || len(s.Marks) != 1 || s.Marks[0].ID != 2 {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestAHoldStopsMailBeforeItHasCaughtItAndInQuarantine(t *testing.T) {
	d, n := newDesk(t, rulebook.Terms{Action: rulebook.Hold, When: rulebook.Conditions{Account: "jansen"}})
	m := spool.Message{Queue: "account/jansen", To: make([]spool.Recipient, 1)}
	if !d.Stops(&m) {
		t.Error("it leaves while the queues are looked through")
	}
	if _, _, err := (rulebook.Advance{ID: 1, To: rulebook.Caught}).Apply(n.rows, noon); err != nil || d.Stops(&m) {
		t.Error("what is released afterwards does not go:", err)
	}
	for login, want := range map[mail.Login]rulebook.ID{"jansen": 1, "bakker": 0} {
		m.Queue = spool.QuarantineQueue(login)
		if id, err := d.WouldHold(m); id != want || err != nil {
			t.Errorf("%s: %s, %v", m.Queue, id, err)
		}
	}
}
