package reclaim

import (
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

type nopTx struct{ kv.Tx }

func (nopTx) Delete([]byte) error { return nil }

// deleted returns the work for count chunks of the given entry, with a log that starts at entry 100.
func deleted(entry uint64, count int) Work {
	tx := &Tx{Tx: nopTx{}, FirstIndex: 100}
	tx.Delete([]byte("m/not a chunk"))
	for n := range count {
		tx.Delete(body.ChunkKey(mail.NewID(entry, 0), n))
	}
	return tx.Work
}

func TestAPassIsDueOnlyOnAnIdleNodeAfterDeletions(t *testing.T) {
	var tracker Tracker
	now := time.Unix(1e9, 0)
	for _, step := range []struct {
		name       string
		work       Work
		logBytes   int64
		wait       time.Duration
		due        bool
		oldest     uint64 // 0 if only the log is to be examined
		incomplete bool
	}{
		{name: "no body is deleted", work: deleted(5, 0)},
		{name: "mail in the log", work: deleted(100, 1000), due: true},
		{name: "nothing since"},
		{name: "a little old mail", work: deleted(7, minOldChunks-1), due: true},
		{name: "busy", work: deleted(9, 1), logBytes: 100 << 20},
		{name: "idle again", due: true, oldest: 7, incomplete: true},
		{name: "pause after an incomplete pass"},
		{name: "retry", wait: retryPause, due: true, oldest: 7},
		{name: "all is done", wait: time.Hour},
	} {
		tracker.Add(step.work, step.logBytes)
		now = now.Add(Interval + step.wait)
		w, due := tracker.Due(now)
		oldest, ok := w.OldestEntry()
		if due != step.due || ok != (step.oldest != 0) || ok && oldest != step.oldest {
			t.Fatalf("%s: due is %t for %+v", step.name, due, w)
		}
		if due {
			tracker.Done(now, w, !step.incomplete)
		}
	}
}
