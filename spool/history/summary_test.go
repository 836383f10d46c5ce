package history

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// populate records enough activity to produce summaries: messages that are delivered late or never, floods of
// refusals, and a removed account whose login is reused.
func (f *fixture) populate(rng *rand.Rand, attempts int) {
	logins := []mail.Login{"", "a", "ab", "b", "large", "large", "large"}
	type messageRef struct {
		login mail.Login
		id    mail.ID
	}
	var waiting []messageRef
	for n := 0; n < attempts; f.advance(time.Second) {
		login := logins[rng.IntN(len(logins))]
		switch roll := rng.IntN(100); {
		case roll == 0:
			flood := make([]Attempt, 1+rng.IntN(50))
			for i := range flood {
				flood[i] = newAttempt(fmt.Sprint("f", i), logins[rng.IntN(len(logins))])
				flood[i].Verdict, flood[i].Age = Defer, rng.Int64N(MaxAttemptAge)
				if i%9 == 0 {
					flood[i].Count, flood[i].PrefixBits = 9, 24
				}
			}
			f.recordRefusals(flood...)
			n += len(flood)
		case roll < 40 && len(waiting) > 0:
			i := rng.IntN(len(waiting))
			f.recordEvents(waiting[i].login, waiting[i].id, Event{Kind: []EventKind{Delivered, Delivered, Delivered, Bounced, Removed}[rng.IntN(5)], To: nil})
			waiting[i] = waiting[len(waiting)-1]
			waiting = waiting[:len(waiting)-1]
		case login == "":
		default:
			a := newAttempt(fmt.Sprint("s", rng.IntN(40)), login)
			for i := range rng.IntN(30) * rng.IntN(2) * rng.IntN(2) { // some exceed maxHeadBytes
				a.To = append(a.To, mail.Address(fmt.Sprintf("somebody.%d@%s.example", i, login)))
			}
			a.Client = netip.AddrFrom4([4]byte{192, 0, 2, byte(n)})
			waiting = append(waiting, messageRef{login, f.recordArrival(a)})
			n++
		}
		if n == attempts/2 {
			f.apply(func(w *Writer) error { return w.DeleteAccount("a") })
			n++
		}
	}
}

// searchPaged returns all results of q, fetching them in pages of limit entries.
func (f *fixture) searchPaged(q Query, limit int) (out []string) {
	f.t.Helper()
	for cursor := (Cursor{}); ; {
		p, err := Reader{R: f.db}.Search(&q, cursor, limit)
		if err != nil || p.Damaged > 0 || len(p.Entries) > limit {
			f.t.Fatalf("%d entries, %d damaged, %v", len(p.Entries), p.Damaged, err)
		}
		for _, e := range p.Entries {
			out = append(out, fmt.Sprintf("%s %s %s %s", e.AttemptID, e.Login, e.From, e.State))
		}
		if cursor = p.Next; !p.More {
			return out
		}
	}
}

func (f *fixture) summaryKeys() (keys [][]byte) {
	w := Writer{Tx: f.db.Begin()}
	keys, err := kv.Keys(w.Tx, kv.Prefix(summaryPrefix), 1000)
	if err != nil {
		f.t.Fatal(err)
	}
	return keys
}

// A search returns the same results with and without summaries.
func TestSummariesDoNotChangeResults(t *testing.T) {
	tier.NoRace(t)
	f := newFixture(t)
	rng := rand.New(rand.NewPCG(7, 7))
	f.populate(rng, 12_000)
	first := len(f.summaryKeys())
	f.expire(2*time.Hour, MaxExpireBatch)
	f.apply(func(w *Writer) error { return w.DeleteAccount("b") })
	f.recordArrival(newAttempt("s7", "b"))
	keys := f.summaryKeys()
	if len(keys) < 3 || len(keys) >= first {
		t.Fatalf("there were %d summaries, and after an expiry %d", first, len(keys))
	}
	f.apply(func(w *Writer) error { // damage one summary
		v, err := w.Tx.Get(keys[1])
		if err != nil {
			return err
		}
		return w.Tx.Set(keys[1], v[:len(v)-5])
	})
	type queryResult struct {
		Query
		limit int
		found []string
	}
	var results []queryResult
	for i := range 80 {
		q := Query{AllAccounts: i%2 == 0, Login: []mail.Login{"a", "ab", "b", "large"}[rng.IntN(4)], State: State(rng.IntN(9)) % (StateRefused + 1)}
		if rng.IntN(2) == 0 {
			q.From = NewPattern([]string{"s7@shop.example", "nobody@shop.example", "f1", "s1*"}[rng.IntN(4)])
		}
		if rng.IntN(3) == 0 {
			q.To = NewPattern("somebody.2")
		}
		if rng.IntN(3) == 0 {
			q.Client = netip.MustParsePrefix("192.0.2.0/28")
		}
		if rng.IntN(3) == 0 {
			q.Since = f.now.Add(-time.Duration(rng.IntN(2*3600)) * time.Second)
		}
		if rng.IntN(3) == 0 {
			q.Until = f.now.Add(-time.Duration(rng.IntN(2*3600)) * time.Second)
		}
		limit := 50 + rng.IntN(1000)
		results = append(results, queryResult{q, limit, f.searchPaged(q, limit)})
	}
	f.apply(func(w *Writer) error {
		for _, k := range keys {
			if err := w.Tx.Delete(k); err != nil {
				return err
			}
		}
		return nil
	})
	total := 0
	for _, a := range results {
		want := f.searchPaged(a.Query, a.limit)
		if total += len(want); fmt.Sprint(a.found) != fmt.Sprint(want) {
			t.Errorf("%+v in pages of %d finds %d with summaries, and %d without", a.Query, a.limit, len(a.found), len(want))
		}
	}
	if total < 10_000 {
		t.Errorf("only %d were found in all", total)
	}
	f.advance(time.Hour)
	if f.expire(time.Minute, MaxExpireBatch); f.countRecords() != 0 {
		t.Errorf("%d rows are left", f.countRecords())
	}
}

// faultyTx is a Tx whose scans of earlier attempts can simulate damage or very large records.
type faultyTx struct {
	kv.Tx
	damaged    bool
	largeValue []byte // the value of every scanned attempt; nil for the real records

	scans, bytesRead int // number of attempt scans, and bytes of largeValue read
}

func (tx *faultyTx) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	if !bytes.HasPrefix(lower, []byte(attemptPrefix)) {
		return tx.Tx.Scan(lower, upper, err)
	}
	tx.scans++
	switch {
	case tx.damaged:
		*err = fmt.Errorf("scan rows: %w", &kv.DamageError{Err: errors.New("a bad block")})
		return func(func(k, v []byte) bool) {}
	case tx.largeValue != nil:
		return func(yield func(k, v []byte) bool) {
			for id := mail.NewID(20_000, 0); id > mail.NewID(10_000, 0); id -= mail.NewID(1, 0) {
				if tx.bytesRead += len(tx.largeValue); !yield(attemptKey("large", AttemptID{ID: id}), tx.largeValue) {
					return
				}
			}
		}
	}
	return tx.Tx.Scan(lower, upper, err)
}

// triggerSummary records a message for the given accounts, with an ID that triggers a summary.
func (f *fixture) triggerSummary(tx *faultyTx, logins ...mail.Login) {
	f.t.Helper()
	for !isSummaryDue(AttemptID{ID: mail.NewID(f.index+1, 0)}) {
		f.index++
	}
	f.apply(func(w *Writer) error {
		tx.Tx, w.Tx = w.Tx, tx
		for _, login := range logins {
			a := newAttempt("s1", login)
			if err := w.RecordArrival(w.CommandID, &a); err != nil {
				return err
			}
		}
		return nil
	})
}

// The cost of a summary must be bounded, because all mail waits while it is written.
func TestSummaryCostIsBounded(t *testing.T) {
	f := newFixture(t)
	f.populate(rand.New(rand.NewPCG(1, 1)), 4000)
	before := len(f.summaryKeys())
	var tx faultyTx
	f.triggerSummary(&tx, "a", "ab", "b", "c", "d", "large")
	if after := len(f.summaryKeys()); tx.scans != 1 || after != before+1 {
		t.Errorf("a message for six customers scans the attempts %d times, and %d summaries become %d", tx.scans, before, after)
	}
	a := newAttempt("s1", "large")
	for len(a.To) < 1000 {
		a.To = append(a.To, mail.Address(fmt.Sprintf("somebody.%d@large.example", len(a.To))))
	}
	largeTx := faultyTx{largeValue: encodeAttempt(&a, f.now)}
	if f.triggerSummary(&largeTx, "a"); largeTx.bytesRead < maxSummaryScanBytes || largeTx.bytesRead > 2*maxSummaryScanBytes {
		t.Errorf("%d bytes were read of messages for a thousand", largeTx.bytesRead)
	}
}

func TestDamagedHistoryDoesNotBlockMail(t *testing.T) {
	f := newFixture(t)
	tx := faultyTx{damaged: true}
	f.triggerSummary(&tx, "a")
	if f.wantResults(Query{Login: "a"}, "s1>a waiting"); tx.scans != 1 {
		t.Error("want exactly one scan of the damaged records")
	}
}
