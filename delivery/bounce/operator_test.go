package bounce

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The pending DSN comes from a real spool, so this test fails if spool and redactOperatorReason
// disagree about the stored text. Protocol 0 means the newest version.
func TestBounceHidesOperatorReason(t *testing.T) {
	const reason = "unpaid-invoice" // one word, so that line wrapping cannot hide a leak
	for _, protocol := range []int{15, 16, 0} {
		t.Run(fmt.Sprint("protocol ", protocol), func(t *testing.T) {
			pending := bounceByOperator(t, protocol, reason)
			for _, locale := range []mailgen.Locale{mailgen.English, mailgen.Dutch} {
				if stored := pending.To[0].Reply.Text; strings.Contains(stored, reason) != (protocol != 0) {
					t.Fatalf("stored reply %q: only older protocol versions store the reason", stored)
				}
				opt := testOptions()
				opt.Locale = locale
				notice, err := Compose(pending, strings.NewReader(original), opt)
				if err != nil {
					t.Fatal(err)
				}
				body := string(notice.Body)
				if strings.Contains(body, reason) {
					t.Errorf("%s: the bounce reveals the operator's reason:\n%s", locale, body)
				}
				if want := "554 5.4.0 delivery canceled by the administrator\r\n"; !strings.Contains(body, want) {
					t.Errorf("%s: the bounce lacks %q:\n%s", locale, want, body)
				}
			}
		})
	}
}

// bounceByOperator queues a message, bounces it at the given protocol version and returns the pending DSN.
func bounceByOperator(t *testing.T, protocol int, reason string) spool.PendingDSN {
	t.Helper()
	db, err := kv.Open("/db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 256 << 10})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	tx := db.Begin()
	defer tx.Discard()

	ids := 0
	txn := &spool.Txn{Tx: tx, Now: noon, Settings: spool.DefaultSettings(), Protocol: protocol,
		NewID:  func() mail.ID { ids++; return mail.NewID(1, ids) },
		Charge: func(spool.QueueName, int64) (spool.TargetResult, error) { return spool.TargetResult{}, nil },
		Refund: func(spool.QueueName, int64, int64) error { return nil },
	}
	const queue = "account/jansen"
	queued, err := txn.Enqueue(spool.Enqueue{
		Envelope: mail.Envelope{From: "els@example.org"},
		Targets:  []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: "jansen@klant.example"}}}},
		Size:     int64(len(original)),
	}, []byte(original))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := (spool.Act{Action: spool.ActBounce, Items: []spool.Item{{Queue: queue, ID: queued.ID}}, By: "ann", Reason: reason}).Apply(txn); err != nil {
		t.Fatal(err)
	}
	pending, err := spool.Reader{R: tx}.PendingDSNs(spool.DSNKey{}, 2)
	if err != nil || len(pending) != 1 {
		t.Fatalf("%d pending DSNs, error %v; want 1", len(pending), err)
	}
	return pending[0]
}
