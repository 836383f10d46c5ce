package findings_test

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const (
	recheck = time.Hour // between the first and the confirming check
	day     = 24 * time.Hour
	remind  = 7 * day
)

var domain = findings.Key{Login: "alice", Domain: "example.org"}

func mx(verdict findings.Verdict, found ...string) findings.Finding {
	return findings.Finding{Topic: findings.MX, Name: "example.org", Verdict: verdict, Found: found}
}

func spf(verdict findings.Verdict) findings.Finding {
	return findings.Finding{Topic: findings.SPF, Name: "example.org", Verdict: verdict}
}

var (
	goodMX  = mx(findings.Right)
	badMX   = mx(findings.Elsewhere, "10 mx.example.com")
	timeout = mx(findings.Unanswered)
)

// fixture is an in-memory store with a manual clock. It takes the part of the DNS watcher.
type fixture struct {
	t      *testing.T
	store  *kv.Store
	reader findings.Reader
	now    mail.Time
	added  mail.Time // when the domains were added
	rules  findings.Rules
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	now := mail.At(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))
	return &fixture{t: t, store: store, reader: findings.Reader{R: store}, now: now, added: now.Add(-365 * day),
		rules: findings.Rules{Again: recheck, Remind: remind, Grace: 3 * day}}
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) advance(d time.Duration) { f.now = f.now.Add(d) }

// update runs one command. An error discards its writes.
func (f *fixture) update(command func(kv.Tx) error) error {
	f.t.Helper()
	tx := f.store.Begin()
	if err := command(tx); err != nil {
		f.must(tx.Discard())
		return err
	}
	f.must(tx.Commit())
	return nil
}

// write applies a Note. owned is whether the account still owns the domain.
func (f *fixture) write(note findings.Note, owned bool) error {
	f.t.Helper()
	return f.update(func(tx kv.Tx) error { return note.Apply(tx, f.now, owned) })
}

func (f *fixture) read(k findings.Key) *findings.Watch {
	f.t.Helper()
	w, err := f.reader.Watch(k)
	f.must(err)
	return &w
}

// observe stores the results of one DNS check.
func (f *fixture) observe(k findings.Key, results ...findings.Finding) {
	f.t.Helper()
	w := f.read(k)
	w.Added = f.added
	f.must(f.write(findings.Note{Watch: w.After(results, f.now, f.rules)}, true))
}

// confirm stores the same results twice, one recheck interval apart.
func (f *fixture) confirm(k findings.Key, results ...findings.Finding) {
	f.t.Helper()
	f.observe(k, results...)
	f.advance(recheck)
	f.observe(k, results...)
}

func (f *fixture) removeDomain(k findings.Key) {
	f.t.Helper()
	f.must(f.update(func(tx kv.Tx) error { return findings.Remove(tx, f.now, k, f.added, false) }))
}

func (f *fixture) survey() *findings.Survey {
	f.t.Helper()
	s, err := f.reader.Survey(f.now, f.rules, 100)
	f.must(err)
	return s
}

// wantNotice checks which notice is due for a domain, and records it as sent.
func (f *fixture) wantNotice(k findings.Key, want findings.Letter) {
	f.t.Helper()
	s, w := f.survey(), f.read(k)
	if got := s.Letter(w); got != want {
		f.t.Fatalf("notice for %s = %q, want %q; record %+v", k.Domain, got, want, w)
	}
	if want != findings.NoLetter {
		f.must(f.write(findings.Note{Watch: w.Sent(want, f.now), Letter: want, Counted: s.Fate(w) == findings.Counted}, w.Removed == 0))
	}
}

func (f *fixture) wantNoNotice(k findings.Key) {
	f.t.Helper()
	f.wantNotice(k, findings.NoLetter)
}

func (f *fixture) wantState(want findings.State, wantSince mail.Time) {
	f.t.Helper()
	if got, since := f.read(domain).State(); got != want || since != wantSince {
		f.t.Errorf("state = %s since %d, want %s since %d", got, since, want, wantSince)
	}
}

// keys lists the stored records.
func (f *fixture) keys(login mail.Login, after findings.Key) (keys []findings.Key) {
	f.t.Helper()
	var err error
	for w := range f.reader.Watches(login, after, &err) {
		keys = append(keys, w.Key())
	}
	f.must(err)
	return keys
}

func (f *fixture) wantNoRecords() {
	f.t.Helper()
	if keys := f.keys("", findings.Key{}); len(keys) != 0 {
		f.t.Errorf("stored records = %v, want none", keys)
	}
}

func wantKind(t *testing.T, what string, err error, want mail.Kind) {
	t.Helper()
	if err == nil || mail.KindOf(err) != want {
		t.Errorf("%s: error = %v (%s), want kind %s", what, err, mail.KindOf(err), want)
	}
}
