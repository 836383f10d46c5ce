package queues

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// An action that waits for a delivery session must report that, or the command would appear to hang.
func TestWaitingActionReportsReason(t *testing.T) {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 4 << 20, MemTableBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	node := spoolNode{store: store}
	h := &ActionHandler{Node: node}
	var items []spool.Item
	node.apply(t, func(txn *spool.Txn) error {
		const text = "Subject: test\r\n\r\n"
		target := spool.Target{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}}
		message := spool.Enqueue{Size: int64(len(text)), Targets: []spool.Target{target}}
		out, err := txn.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: message, Copies: []spool.Copy{{}}}, []byte(text))
		items = append(items, spool.Item{Queue: target.Queue, ID: out.ID})
		return err
	})
	if got := h.describeActiveDelivery(items); got != "" {
		t.Errorf("no delivery is active, but got %q", got)
	}
	node.apply(t, func(txn *spool.Txn) error {
		_, err := spool.Claim{Queue: "account/jansen", Node: "n2", Session: 1, Until: txn.Now.Add(time.Hour), Cause: spool.CauseNew}.Apply(txn)
		return err
	})
	var lines []wire.Progress
	emit := func(v any) error { lines = append(lines, v.(wire.Progress)); return nil }
	w := &actionWorker{h: h, Reporter: endpoint.NewReporter(emit, func() {})}
	synctest.Test(t, func(t *testing.T) {
		_, err := w.runReportingWait(items, func() (spool.ActResult, error) { time.Sleep(20 * time.Second); return spool.ActResult{}, nil })
		if err != nil || len(lines) != 1 || lines[0].Waits != "node n2 is delivering mail from account/jansen, so the message may be in transit" {
			t.Errorf("%+v, %v", lines, err)
		}
		if _, err := w.runReportingWait(items, func() (spool.ActResult, error) { return spool.ActResult{}, nil }); err != nil || len(lines) != 1 {
			t.Errorf("an action that finished immediately was reported: %+v, %v", lines, err)
		}
	})
}

// spoolNode is a Node that has only a spool.
type spoolNode struct {
	Node
	store *kv.Store
}

func (n spoolNode) Spool() spool.Reader { return spool.Reader{R: n.store} }
func (spoolNode) Now() mail.Time        { return mail.At(time.Now()) }

func (n spoolNode) apply(t *testing.T, command func(*spool.Txn) error) {
	t.Helper()
	batch := n.store.Begin()
	tx := kv.NewOverlay(batch)
	txn := &spool.Txn{Tx: tx, Now: n.Now(), Settings: spool.DefaultSettings()}
	txn.NewID = func() mail.ID { return mail.NewID(1, 0) }
	txn.Charge = func(spool.QueueName, int64) (spool.TargetResult, error) { return spool.TargetResult{}, nil }
	if err := errors.Join(command(txn), tx.Apply(), batch.Commit()); err != nil {
		t.Fatal(err)
	}
}
