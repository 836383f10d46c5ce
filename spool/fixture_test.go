package spool

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tb is what *testing.T and *rapid.T have in common.
type tb interface {
	Helper()
	Fatalf(format string, args ...any)
	Errorf(format string, args ...any)
	Logf(format string, args ...any)
}

type usage struct{ bytes, messages int64 }

// fixture is a spool on a real kv.Store, with simple in-memory quota accounting. Each command is either committed
// completely or leaves no trace.
type fixture struct {
	tb
	db           *kv.Store
	settings     Settings
	protocol     int // as in Txn
	now          mail.Time
	index        uint64 // index of the current Raft log entry, from which IDs are derived
	limits       map[mail.Login]int64
	used         map[mail.Login]usage
	offlineSince mail.Time // when all customers went offline; 0 if none is known to be
	effects      []Effect  // effects of the last command
}

func newFixture(t tb) *fixture {
	db, err := kv.Open("spool", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, Logger: nopLogger{}})
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	at := time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC)
	return &fixture{tb: t, db: db, settings: DefaultSettings(), now: mail.At(at), limits: map[mail.Login]int64{}, used: map[mail.Login]usage{}}
}

type nopLogger struct{}

func (nopLogger) Infof(string, ...any)  {}
func (nopLogger) Errorf(string, ...any) {}
func (nopLogger) Fatalf(format string, args ...any) {
	panic(fmt.Sprintf(format, args...))
}

func (fx *fixture) close() {
	if err := fx.db.Close(); err != nil {
		fx.Errorf("close: %v", err)
	}
}

func (fx *fixture) reader() Reader { return Reader{R: fx.db} }

// apply runs fn as one command, and rolls it back if it returns an error.
func (fx *fixture) apply(fn func(*Txn) error) error {
	fx.Helper()
	fx.index++
	seq := 0
	batch := fx.db.Begin()
	overlay := kv.NewOverlay(batch)
	before := maps.Clone(fx.used)
	txn := &Txn{Tx: overlay, Now: fx.now, Protocol: fx.protocol, Settings: fx.settings, Charge: fx.charge, Refund: fx.refund,
		OfflineSince: func(mail.Login) (mail.Time, error) { return fx.offlineSince, nil },
		NewID:        func() mail.ID { seq++; return mail.NewID(fx.index, seq-1) }}
	if err := fn(txn); err != nil {
		fx.used = before
		if derr := batch.Discard(); derr != nil {
			fx.Fatalf("discard: %v", derr)
		}
		return err
	}
	fx.effects = txn.Effects
	for _, e := range txn.Effects {
		if e.Kind == EffectDue && !e.Queue.IsPushed() {
			fx.Errorf("queue %s is said to be due, and is never pushed", e.Queue)
		}
	}
	if err := overlay.Apply(); err != nil {
		fx.Fatalf("apply: %v", err)
	}
	if err := batch.Commit(); err != nil {
		fx.Fatalf("commit: %v", err)
	}
	return nil
}

// mustApply is like apply, but fails the test on error.
func (fx *fixture) mustApply(fn func(*Txn) error) {
	fx.Helper()
	if err := fx.apply(fn); err != nil {
		fx.Fatalf("move: %v", err)
	}
}

// mustResult is like fixture.mustApply, but returns the command's result.
func mustResult[R any](fx *fixture, fn func(*Txn) (R, error)) R {
	fx.Helper()
	var out R
	fx.mustApply(func(txn *Txn) (err error) { out, err = fn(txn); return err })
	return out
}

func (fx *fixture) charge(q QueueName, size int64) (TargetResult, error) {
	login := q.Login()
	limit, ok := fx.limits[login]
	u := fx.used[login]
	switch {
	case !ok:
		return TargetResult{Refusal: NoAccount}, nil
	case q.IsQuarantine():
		return TargetResult{}, nil
	case u.bytes+size > limit:
		return TargetResult{Refusal: OverQuota, Usage: u.bytes, Quota: limit}, nil
	}
	fx.used[login] = usage{u.bytes + size, u.messages + 1}
	return TargetResult{}, nil
}

func (fx *fixture) refund(q QueueName, bytes, messages int64) error {
	if q.IsQuarantine() {
		return nil
	}
	login := q.Login()
	u := fx.used[login]
	u = usage{u.bytes - bytes, u.messages - messages}
	if u.bytes < 0 || u.messages < 0 {
		fx.Fatalf("account %s was refunded more than it held: %+v", login, u)
	}
	if fx.used[login] = u; u == (usage{}) {
		delete(fx.used, login)
	}
	return nil
}

func (fx *fixture) queue(name QueueName) Queue {
	fx.Helper()
	q, _, err := fx.reader().Queue(name)
	if err != nil {
		fx.Fatalf("queue %s: %v", name, err)
	}
	return q
}

// hasDueEffect reports whether the last command emitted an EffectDue for q.
func (fx *fixture) hasDueEffect(q QueueName) bool {
	for _, e := range fx.effects {
		if e.Kind == EffectDue && e.Queue == q {
			return true
		}
	}
	return false
}

// scenario adds high-level steps to fixture, so that tests read like doc/reference/guarantees.md.
type scenario struct {
	*fixture
	session uint64
	n       int
}

func newScenario(t *testing.T) *scenario {
	fx := newFixture(t)
	fx.limits["jansen"], fx.limits["devries"] = 1<<20, 1<<20
	t.Cleanup(func() {
		if !t.Failed() {
			fx.checkInvariants()
		}
		fx.close()
	})
	return &scenario{fixture: fx}
}

// withBothSchedulers runs a test with the scheduling of protocol version 23 and with the current one.
func withBothSchedulers(t *testing.T, test func(*scenario)) {
	for name, protocol := range map[string]int{"legacy": routeScheduleProtocol - 1, "current": 0} {
		t.Run(name, func(t *testing.T) {
			s := newScenario(t)
			s.protocol = protocol
			test(s)
		})
	}
}

// Advance moves the clock forward by d.
func (s *scenario) Advance(d time.Duration) { s.now = s.now.Add(d) }

// Enqueue adds one message to an account's queue and returns its ID.
func (s *scenario) Enqueue(login mail.Login) mail.ID {
	s.Helper()
	return s.EnqueueTo(AccountQueue(login))
}

// EnqueueTo adds a 100-byte message to q and returns its ID.
func (s *scenario) EnqueueTo(q QueueName) mail.ID {
	s.Helper()
	s.n++
	to := mail.Address(fmt.Sprintf("r%d@example.com", s.n))
	got := mustResult(s.fixture, func(txn *Txn) (EnqueueResult, error) {
		return txn.Enqueue(Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: 100,
			Targets: []Target{{Queue: q, To: []mail.Recipient{{Address: to}}}}}, make([]byte, 100))
	})
	if got.ID == 0 {
		s.Fatalf("the message for %s was refused: %+v", q, got.Targets)
	}
	return got.ID
}

// StartSession claims q for a new session, and returns Granted or the reason for the denial.
func (s *scenario) StartSession(q QueueName, c Cause) Denial {
	s.Helper()
	s.session++
	return mustResult(s.fixture, func(txn *Txn) (ClaimResult, error) {
		return Claim{Queue: q, Node: "n1", Session: s.session, Until: s.now.Add(5 * time.Minute), Cause: c, RecordEnd: q.IsOutbound()}.Apply(txn)
	}).Denial
}

// EndSession finishes the most recently started session.
func (s *scenario) EndSession(q QueueName, o Outcome, change ...func(*Finish)) FinishResult {
	s.Helper()
	f := Finish{Queue: q, Session: s.session, Outcome: o, Began: s.now, Reason: "words"}
	for _, c := range change {
		c(&f)
	}
	return mustResult(s.fixture, func(txn *Txn) (FinishResult, error) { return f.Apply(txn) })
}

// AttemptOffline simulates a failed attempt on the queue of an offline customer.
func (s *scenario) AttemptOffline(login mail.Login) FinishResult {
	s.Helper()
	return s.AttemptUnreachable(AccountQueue(login))
}

// AttemptUnreachable simulates an attempt on q that cannot reach the server.
func (s *scenario) AttemptUnreachable(q QueueName) FinishResult {
	s.Helper()
	if d := s.StartSession(q, CauseNone); d != Granted {
		s.Fatalf("%s cannot be tried: denial %d", q, d)
	}
	return s.EndSession(q, OutcomeFailed)
}

// AttemptOnline simulates an attempt that delivers an account's whole queue, and returns the number of messages.
func (s *scenario) AttemptOnline(login mail.Login) int {
	s.Helper()
	q := AccountQueue(login)
	if d := s.StartSession(q, CauseNone); d != Granted {
		s.Fatalf("%s cannot be tried: denial %d", q, d)
	}
	n, last := s.SettleAllSent(q)
	s.EndSession(q, OutcomeDone, func(f *Finish) { f.Sent, f.LastSeenID = n, last })
	return n
}

// SettleAllSent settles every message of a queue as sent, for the newest session.
func (s *scenario) SettleAllSent(q QueueName) (n int, last mail.ID) {
	s.Helper()
	st := Settle{Queue: q, Session: s.session}
	var err error
	for m := range s.reader().Messages(q, 0, &err) {
		r := Result{ID: m.ID}
		for _, to := range m.To {
			r.To = append(r.To, RecipientResult{Address: to.Address, Status: Sent})
		}
		st.Results = append(st.Results, r)
		last = m.ID
	}
	if err != nil {
		s.Fatalf("messages of %s: %v", q, err)
	}
	return mustResult(s.fixture, func(m *Txn) (SettleResult, error) { return st.Apply(m) }).Removed, last
}

// Login simulates a customer coming online, and reports whether the login was debounced.
func (s *scenario) Login(login mail.Login) (debounced bool) {
	s.Helper()
	s.mustApply(func(txn *Txn) (err error) { debounced, _, err = txn.LoginTrigger(AccountQueue(login)); return err })
	return debounced
}

// Next returns the time until q's next attempt, and its cause. The duration is -1 if none is scheduled.
func (s *scenario) Next(q QueueName) (time.Duration, Cause) {
	s.Helper()
	record := s.queue(q)
	if record.Next == 0 {
		return -1, CauseNone
	}
	return record.Next.Sub(s.now), record.Cause
}

// WantNext checks the time until q's next attempt, and its cause.
func (s *scenario) WantNext(q QueueName, in time.Duration, c Cause) {
	s.Helper()
	if got, cause := s.Next(q); got != in || cause != c {
		s.Errorf("%s is next tried in %v for %q, want in %v for %q", q, got, cause, in, c)
	}
}
