package reputation

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The password of jansen's account was stolen, which also blocks its mailboxes. Mail from others
// that the account merely forwards is unaffected. Lifting the block releases nothing.
func TestOwnMailOfAnUnsafeAccountStaysHeld(t *testing.T) {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	fx := &fixture{t: t, db: db}
	n := 0
	newTxn := func(tx kv.Tx) *spool.Txn {
		return &spool.Txn{Tx: tx, Now: fx.now(), Settings: spool.DefaultSettings(), NewID: func() mail.ID { n++; return mail.NewID(uint64(n), 0) },
			Charge: func(spool.QueueName, int64) (spool.TargetResult, error) { return spool.TargetResult{}, nil },
			Refund: func(spool.QueueName, int64, int64) error { return nil }}
	}
	jansen := relay.Client{Login: "jansen"}
	fx.update(func(tx kv.Tx) error {
		_, err := relay.SetStatus{Client: jansen, Status: relay.Unsafe, By: "op"}.Apply(tx, fx.now())
		_, accountErr := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}}}.Apply(tx, fx.now())
		_, domainErr := directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "x.example", Login: "jansen"}}}}.Apply(tx, fx.now())
		anna := directory.Account{Login: "anna", Owner: "jansen", Quota: 1 << 20, MailAddresses: []mail.Address{"anna@x.example"}}
		_, mailboxErr := directory.PutAccounts{Items: []directory.PutAccount{{Account: anna}}}.Apply(tx, fx.now())
		return errors.Join(err, accountErr, domainErr, mailboxErr)
	})
	for _, sender := range []spool.Sender{{Login: "jansen"}, {Login: "jansen", Forwarded: true}, {Login: "anna"}} {
		fx.update(func(tx kv.Tx) error {
			c := spool.Enqueue{Envelope: mail.Envelope{From: "a@x.example"}, Size: 1, Targets: []spool.Target{{Queue: "out/world.example", To: []mail.Recipient{{Address: "b@world.example"}}}}}
			_, err := newTxn(tx).EnqueueFiltered(spool.EnqueueFiltered{Enqueue: c, Copies: []spool.Copy{{Sender: &sender}}}, []byte("x"))
			return err
		})
	}
	e := NewEnforcer(EnforcerDeps{Relay: relay.Reader{R: db}, Spool: spool.Reader{R: db}, SendNotice: func(context.Context, *relay.Reputation) {}, Now: fx.now,
		Lifetime: func() time.Duration { return time.Hour }, Log: slog.New(slog.DiscardHandler), Metrics: metric.New(),
		Act: func(_ context.Context, c spool.Act) (res spool.ActResult, err error) {
			fx.update(func(tx kv.Tx) error { res, err = c.Apply(newTxn(tx)); return err })
			return res, err
		}})
	e.reconcile(t.Context())
	fx.update(func(tx kv.Tx) error {
		_, err := relay.SetStatus{Client: jansen, Status: relay.Safe, By: "op"}.Apply(tx, fx.now())
		return err
	})
	e.reconcile(t.Context())
	var held []bool
	for m := range (spool.Reader{R: db}).Messages("out/world.example", 0, &err) {
		held = append(held, m.Hold != nil)
	}
	if want := []bool{true, false, true}; err != nil || !slices.Equal(held, want) {
		t.Errorf("held are %v, want %v (%v)", held, want, err)
	}
}
