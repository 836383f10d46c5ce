package notice

import (
	"bytes"
	"context"
	"io"
	"iter"
	"log/slog"
	"maps"
	"net/mail"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/kv"
	ours "bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// quotaFixture simulates the quota usage of the account jansen.
type quotaFixture struct {
	isLeader  atomic.Bool
	mu        sync.Mutex // synchronizes the test with the notifier
	used      int64
	threshold int
	due       int
	failing   bool
	commitErr error
	notices   []string
	messages  []spool.Message
}

func (f *quotaFixture) All(*error) iter.Seq2[ours.Login, quota.Usage] {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.All(map[ours.Login]quota.Usage{"jansen": {Bytes: f.used, Messages: 1}})
}

func (f *quotaFixture) Warnings(*error) iter.Seq2[ours.Login, quota.Warning] {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.All(map[ours.Login]quota.Warning{"jansen": {Threshold: f.threshold, Due: f.due, DueLevel: quota.Level{Used: 17 << 20, Limit: 18 << 20, IsMailbox: true}}})
}

func (f *quotaFixture) level(ours.Login) quota.Level {
	f.mu.Lock()
	defer f.mu.Unlock()
	return quota.Level{Used: f.used, Limit: 20 << 20}
}

func (f *quotaFixture) Queue(name spool.QueueName) (spool.Queue, bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return spool.Queue{Name: name, Messages: int64(len(f.messages)), Bytes: f.used, Failing: f.failing, LastSuccess: ours.At(time.Date(2026, 11, 2, 10, 0, 0, 0, time.UTC))}, true, nil
}

func (f *quotaFixture) Messages(q spool.QueueName, _ ours.ID, _ *error) iter.Seq[spool.Message] {
	return func(yield func(spool.Message) bool) {
		for _, m := range f.messages {
			if q.IsMailbox() == m.Queue.IsMailbox() && !yield(m) {
				return
			}
		}
	}
}

func (f *quotaFixture) commit(_ context.Context, t Threshold, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.commitErr != nil {
		return spool.EnqueueResult{}, f.commitErr
	}
	f.due = 0
	if f.threshold = t.Percent; len(notice.Targets) > 0 {
		f.notices = append(f.notices, string(body))
	}
	return spool.EnqueueResult{}, nil
}

func (f *quotaFixture) setUsage(bytes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.used = bytes
}

func (f *quotaFixture) setCommitErr(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.commitErr = err
}

func (f *quotaFixture) advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func withQuotaNotifier(t *testing.T, locale mailgen.Locale, fn func(f *quotaFixture, n *QuotaNotifier)) {
	synctest.Test(t, func(t *testing.T) {
		at := ours.At(time.Date(2026, 11, 1, 8, 0, 0, 0, time.UTC))
		f := &quotaFixture{failing: true, messages: []spool.Message{{Size: 100, Arrived: at, From: "small@else.example"}, {Size: 12 << 20, Arrived: at, From: "large@else.example"}}}
		n := newTestQuotaNotifier(QuotaDeps{Hostname: "mx.example.net", Quota: f, Spool: f, Commit: f.commit, Level: f.level,
			Folders: noFolders,
			Now:     func() ours.Time { return ours.At(time.Now()) }, Log: slog.New(slog.NewTextHandler(&bytes.Buffer{}, nil)), IsLeader: f.isLeader.Load,
			Owners: func(ours.Login) Recipients {
				return Recipients{Locale: locale, To: []spool.Target{{Queue: "mailbox/jansen", To: []ours.Recipient{{Address: "jansen@provider.example"}}}}}
			}})
		f.isLeader.Store(true)
		ctx, cancel := context.WithCancel(t.Context())
		go n.Run(ctx)
		synctest.Wait()
		fn(f, n)
		cancel()
		synctest.Wait()
	})
}

// Usage rises, falls when some mail is fetched, and rises again.
func TestCustomerIsWarnedOncePerThreshold(t *testing.T) {
	withQuotaNotifier(t, mailgen.English, func(f *quotaFixture, n *QuotaNotifier) {
		for i, step := range []struct {
			percent int64
			notices int
		}{{79, 0}, {80, 1}, {79, 1}, {94, 1}, {96, 2}, {86, 2}, {96, 2}, {60, 2}, {81, 3}} {
			f.setUsage(step.percent * (20 << 20) / 100)
			f.advance(time.Hour)
			if len(f.notices) != step.notices {
				t.Fatalf("step %d: %d notices at %d %%, want %d", i, len(f.notices), step.percent, step.notices)
			}
		}
		f.isLeader.Store(false)
		f.setUsage(20 << 20)
		f.advance(time.Hour)
		if len(f.notices) != 3 {
			t.Error("a follower has written")
		}
		f.setCommitErr(ours.Fail(ours.Unavailable, "no leader"))
		f.isLeader.Store(true)
		f.advance(time.Hour)
		f.setCommitErr(nil)
		f.advance(time.Hour)
		if len(f.notices) != 4 {
			t.Errorf("%d notices after a failed commit, want 4", len(f.notices))
		}
	})
}

// The mail has already left again. A new leader sends what the former one has left.
func TestADueWarningIsSentAtOnce(t *testing.T) {
	for name, wake := range map[string]func(*QuotaNotifier){
		"effect":     func(n *QuotaNotifier) { n.Wake("jansen") },
		"new leader": func(n *QuotaNotifier) { n.Wake("") },
	} {
		withQuotaNotifier(t, mailgen.English, func(f *quotaFixture, n *QuotaNotifier) {
			f.messages = nil
			f.due = quota.WarnPercent
			wake(n)
			synctest.Wait()
			if len(f.notices) != 1 {
				t.Fatalf("%s: %d warnings", name, len(f.notices))
			}
			text := f.notices[0]
			if !strings.Contains(text, "17MiB of its 18MiB") || !strings.Contains(text, "tenth") || strings.Contains(text, "oldest") {
				t.Errorf("%s: %s", name, text)
			}
		})
	}
}

func TestQuotaWarningWithoutRecipientIsLogged(t *testing.T) {
	var log bytes.Buffer
	f := &quotaFixture{used: 17 << 20}
	n := newTestQuotaNotifier(QuotaDeps{Now: func() ours.Time { return 1 }, Quota: f, Commit: f.commit, Level: f.level, Owners: func(ours.Login) Recipients { return Recipients{} }, Log: slog.New(slog.NewTextHandler(&log, nil))})
	n.check(t.Context(), true)
	if got := log.String(); !strings.Contains(got, "no contact address or mailbox") || !strings.Contains(got, "account=jansen percent=80") || strings.Contains(got, "quota warning queued") || f.threshold != quota.WarnPercent {
		t.Errorf("at %d the log says %s", f.threshold, got)
	}
}

func TestAWarningSaysWhatFillsTheQuota(t *testing.T) {
	for locale, phrases := range map[mailgen.Locale][]string{mailgen.English: {"since 2026-11-02 10:00 UTC", "port 25"}, mailgen.Dutch: {"sinds 2026-11-02 10:00 UTC", "poort 25"}} {
		withQuotaNotifier(t, locale, func(f *quotaFixture, _ *QuotaNotifier) {
			f.setUsage(17 << 20)
			f.advance(time.Hour)
			if len(f.notices) != 1 {
				t.Fatal(len(f.notices), "letters")
			}
			m, err := mail.ReadMessage(strings.NewReader(f.notices[0]))
			if err != nil {
				t.Fatal(err)
			}
			body, _ := io.ReadAll(m.Body)
			t.Logf("%s: %s\n%s", m.Header.Get("To"), m.Header.Get("Subject"), body)
			text := strings.Join(strings.Fields(string(body)), " ")
			for _, want := range append(phrases, "POP3", "IMAP", "17MiB", "20MiB", "12MiB, 2026-11-01 08:00 UTC, large@else.example", "jansen") {
				if !strings.Contains(text, want) {
					t.Errorf("%s: the notice does not say %q:\n%s", locale, want, body)
				}
			}
			if strings.Contains(text, "{") || !strings.Contains(m.Header.Get("Subject"), "85%") {
				t.Errorf("%s\n%s", m.Header.Get("Subject"), body)
			}
		})
	}
}

func TestQuotaWarningSaysWhatHappensToNewMail(t *testing.T) {
	for defers, want := range map[bool]string{false: "new mail is rejected", true: "new mail is delayed"} {
		f := &quotaFixture{}
		n := newTestQuotaNotifier(QuotaDeps{Hostname: "mx.example.net", Spool: f, Folders: noFolders, Now: func() ours.Time { return 1 },
			Defers: func(ours.Login) bool { return defers }})
		_, body, err := n.compose(&thresholdChange{login: "jansen", level: quota.Level{Used: 90, Limit: 100}}, Recipients{To: someone, Locale: mailgen.English}).encode()
		if err != nil {
			t.Fatal(err)
		}
		if text := strings.Join(strings.Fields(string(body)), " "); !strings.Contains(text, want) {
			t.Errorf("%q is missing in %s", want, body)
		}
	}
}

func TestQuotaWarningShowsNoSenderForUploadedMail(t *testing.T) {
	withQuotaNotifier(t, mailgen.English, func(f *quotaFixture, _ *QuotaNotifier) {
		f.advance(0)
		to := []spool.Recipient{{Address: "jansen" + spool.PlaceholderDomain}}
		f.messages = []spool.Message{{Queue: "mailbox/jansen", To: to, Size: 13 << 20, Arrived: 1}}
		f.setUsage(17 << 20)
		f.advance(time.Hour)
		if _, rest, ok := strings.Cut(f.notices[0], " 13MiB, "); !ok || strings.Contains(rest, "MAILER-DAEMON") {
			t.Error(f.notices[0])
		}
	})
}

// noFolders reads mailboxes that have never been opened.
var noFolders = folders.Reader{R: emptyStore{}}

type emptyStore struct{ kv.Reader }

func (emptyStore) Get([]byte) ([]byte, error) { return nil, nil }

func (emptyStore) Scan(_, _ []byte, _ *error) iter.Seq2[[]byte, []byte] {
	return func(func(_, _ []byte) bool) {}
}

func TestQuotaWarningNamesJunkIfItIsLarge(t *testing.T) {
	for size, want := range map[int64]bool{1 << 10: false, 8 << 20: true} {
		f := &quotaFixture{messages: []spool.Message{{Queue: "mailbox/jansen", Size: 9 << 20},
			{Queue: "mailbox/jansen", Size: size, PrependHeaders: "X-Bsmtpd-Filter: verdict=tag; junk=on;\r\n"}}}
		n := newTestQuotaNotifier(QuotaDeps{Spool: f, Folders: noFolders, Now: func() ours.Time { return 1 }})
		rcpts := Recipients{To: []spool.Target{{To: []ours.Recipient{{Address: "jansen@provider.example"}}}}}
		_, text, err := n.compose(&thresholdChange{login: "jansen", level: quota.Level{Used: 9, Limit: 10}}, rcpts).encode()
		if err != nil || bytes.Contains(text, []byte("Junk folder uses")) != want || bytes.Contains(text, []byte("Trash")) {
			t.Errorf("%d bytes of spam: %v\n%s", size, err, text)
		}
	}
}

func noUserAddress(ours.Login) ours.Address { return "" }

// newTestQuotaNotifier returns a QuotaNotifier for open accounts that reject mail when full, unless d says otherwise.
func newTestQuotaNotifier(d QuotaDeps) *QuotaNotifier {
	never := func(ours.Login) bool { return false }
	d.IsFrozen = never
	if d.Defers == nil {
		d.Defers = never
	}
	if d.UserAddress == nil {
		d.UserAddress = noUserAddress
	}
	return NewQuotaNotifier(d)
}
