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
	return findings.Finding{Kind: findings.MX, Name: "example.org", Verdict: verdict, Found: found}
}

func spf(verdict findings.Verdict) findings.Finding {
	return findings.Finding{Kind: findings.SPF, Name: "example.org", Verdict: verdict}
}

var (
	goodMX  = mx(findings.OK)
	badMX   = mx(findings.MXElsewhere, "10 mx.example.com")
	timeout = mx(findings.NoAnswer)
)

// fixture is an in-memory store with a manual clock. It plays the role of the DNS watcher.
type fixture struct {
	t        *testing.T
	store    *kv.Store
	reader   findings.Reader
	now      mail.Time
	added    mail.Time // when the domains were added
	settings findings.Settings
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
		settings: findings.Settings{RecheckAfter: recheck, RemindAfter: remind, GracePeriod: 3 * day}}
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

// write applies an Update. owned is whether the account still owns the domain.
func (f *fixture) write(update findings.Update, owned bool) error {
	f.t.Helper()
	return f.update(func(tx kv.Tx) error { return update.Apply(tx, f.now, owned) })
}

func (f *fixture) read(k findings.Key) *findings.DomainStatus {
	f.t.Helper()
	status, err := f.reader.Status(k)
	f.must(err)
	return &status
}

// observe stores the results of one DNS check.
func (f *fixture) observe(k findings.Key, results ...findings.Finding) {
	f.t.Helper()
	status := f.read(k)
	status.Added = f.added
	f.must(f.write(findings.Update{Status: status.AfterCheck(results, f.now, f.settings)}, true))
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
	f.must(f.update(func(tx kv.Tx) error { return findings.MarkRemoved(tx, f.now, k, f.added, false) }))
}

func (f *fixture) summary() *findings.Summary {
	f.t.Helper()
	s, err := f.reader.Summary(f.now, f.settings, 100)
	f.must(err)
	return s
}

// wantNotice checks which notice is due for a domain, and records it as sent.
func (f *fixture) wantNotice(k findings.Key, want findings.NoticeKind) {
	f.t.Helper()
	s, status := f.summary(), f.read(k)
	if got := s.DueNotice(status); got != want {
		f.t.Fatalf("notice for %s = %q, want %q; record %+v", k.Domain, got, want, status)
	}
	if want != findings.NoNotice {
		f.must(f.write(findings.Update{Status: status.AfterNotice(want, f.now), Notice: want, CountsTowardLimit: s.Disposition(status) == findings.Pending}, status.Removed == 0))
	}
}

func (f *fixture) wantNoNotice(k findings.Key) {
	f.t.Helper()
	f.wantNotice(k, findings.NoNotice)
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
	for status := range f.reader.Statuses(login, after, &err) {
		keys = append(keys, status.Key())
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
