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
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/delivery/mailgen"
	ours "bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// room is one account, jansen, and what is known of its quota.
type room struct {
	mu       sync.Mutex // what the story has changed is seen by whoever looks next
	used     int64
	was      int
	failing  bool
	down     error
	letters  []string
	messages []spool.Message
}

func (r *room) All(*error) iter.Seq2[ours.Login, quota.Usage] {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.All(map[ours.Login]quota.Usage{"jansen": {Bytes: r.used, Messages: 1}})
}

func (r *room) Warnings(*error) iter.Seq2[ours.Login, quota.Warning] {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.All(map[ours.Login]quota.Warning{"jansen": {Threshold: r.was}})
}

func (r *room) Queue(name spool.QueueName) (spool.Queue, bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return spool.Queue{Name: name, Messages: int64(len(r.messages)), Bytes: r.used, Failing: r.failing, LastSuccess: ours.At(time.Date(2026, 11, 2, 10, 0, 0, 0, time.UTC))}, true, nil
}

func (r *room) Messages(q spool.QueueName, _ ours.ID, _ *error) iter.Seq[spool.Message] {
	return func(yield func(spool.Message) bool) {
		for _, m := range r.messages {
			if q.IsAccount() && !yield(m) {
				return
			}
		}
	}
}

func (r *room) warn(_ context.Context, _ ours.Login, mark int, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down != nil {
		return spool.EnqueueResult{}, r.down
	}
	if r.was = mark; len(letter.Targets) > 0 {
		r.letters = append(r.letters, string(body))
	}
	return spool.EnqueueResult{}, nil
}

func (r *room) uses(bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used = bytes
}

func (r *room) fails(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.down = err
}

func (r *room) passes(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func filling(t *testing.T, locale mailgen.Locale, tell func(r *room, w *Warner)) {
	synctest.Test(t, func(t *testing.T) {
		at := ours.At(time.Date(2026, 11, 1, 8, 0, 0, 0, time.UTC))
		r := &room{failing: true, messages: []spool.Message{{Size: 100, Arrived: at, From: "small@else.example"}, {Size: 12 << 20, Arrived: at, From: "large@else.example"}}}
		w := NewWarner(WarnerDeps{Hostname: "mx.example.net", Quota: r, Spool: r, Warn: r.warn, Limit: func(ours.Login) int64 { return 20 << 20 },
			Now: func() ours.Time { return ours.At(time.Now()) }, Log: slog.New(slog.NewTextHandler(&bytes.Buffer{}, nil)), Follow: true,
			Owners: func(ours.Login) People {
				return People{Locale: locale, To: []spool.Target{{Queue: "mailbox/jansen", To: []ours.Recipient{{Address: "jansen@provider.example"}}}}}
			}})
		w.Lead(true)
		ctx, cancel := context.WithCancel(t.Context())
		go w.Run(ctx)
		tell(r, w)
		cancel()
		synctest.Wait()
	})
}

// Holidays: mail piles up, some is collected, and more comes.
func TestACustomerIsWarnedOnceAtEachMark(t *testing.T) {
	filling(t, mailgen.English, func(r *room, w *Warner) {
		for i, step := range []struct {
			percent int64
			letters int
		}{{79, 0}, {80, 1}, {79, 1}, {94, 1}, {96, 2}, {86, 2}, {96, 2}, {60, 2}, {81, 3}} {
			r.uses(step.percent * (20 << 20) / 100)
			r.passes(time.Hour)
			if len(r.letters) != step.letters {
				t.Fatalf("step %d: %d letters at %d %%, want %d", i, len(r.letters), step.percent, step.letters)
			}
		}
		w.Lead(false)
		r.uses(20 << 20)
		r.passes(time.Hour)
		if len(r.letters) != 3 {
			t.Error("a follower has written")
		}
		r.fails(ours.Fail(ours.Unavailable, "no leader"))
		w.Lead(true)
		r.passes(time.Hour)
		r.fails(nil)
		r.passes(time.Hour)
		if len(r.letters) != 4 {
			t.Errorf("%d letters after a fault", len(r.letters))
		}
	})
}

func TestTheOperatorHearsOfCustomersWhomNobodyCanTell(t *testing.T) {
	var log bytes.Buffer
	r := &room{used: 17 << 20}
	w := NewWarner(WarnerDeps{Quota: r, Warn: r.warn, Limit: func(ours.Login) int64 { return 20 << 20 }, Owners: func(ours.Login) People { return People{} }, Log: slog.New(slog.NewTextHandler(&log, nil))})
	w.look(t.Context())
	if got := log.String(); !strings.Contains(got, "no contact address or mailbox") || !strings.Contains(got, "account=jansen percent=80") || strings.Contains(got, "quota warning queued") || r.was != quota.WarnPercent {
		t.Errorf("at %d the log says %s", r.was, got)
	}
}

func TestAWarningSaysWhatFillsTheQuota(t *testing.T) {
	for locale, words := range map[mailgen.Locale][]string{mailgen.English: {"since 2026-11-02 10:00 UTC", "port 25"}, mailgen.Dutch: {"sinds 2026-11-02 10:00 UTC", "poort 25"}} {
		filling(t, locale, func(r *room, _ *Warner) {
			r.uses(17 << 20)
			r.passes(time.Hour)
			if len(r.letters) != 1 {
				t.Fatal(len(r.letters), "letters")
			}
			m, err := mail.ReadMessage(strings.NewReader(r.letters[0]))
			if err != nil {
				t.Fatal(err)
			}
			all, _ := io.ReadAll(m.Body)
			t.Logf("%s: %s\n%s", m.Header.Get("To"), m.Header.Get("Subject"), all)
			text := strings.Join(strings.Fields(string(all)), " ")
			for _, want := range append(words, "POP3", "IMAP", "17MiB", "20MiB", "12MiB, 2026-11-01 08:00 UTC, large@else.example", "jansen") {
				if !strings.Contains(text, want) {
					t.Errorf("%s: the letter does not say %q:\n%s", locale, want, all)
				}
			}
			if strings.Contains(text, "{") || !strings.Contains(m.Header.Get("Subject"), "85%") {
				t.Errorf("%s\n%s", m.Header.Get("Subject"), all)
			}
		})
	}
}
