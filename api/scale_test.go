package api

import (
	"cmp"
	"fmt"
	"iter"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// messageCounter counts the seeks and the scanned records among the spool's messages.
type messageCounter struct {
	kv.Reader
	reads *atomic.Int64
}

func (c messageCounter) count(key []byte) {
	if strings.HasPrefix(string(key), "m/") {
		c.reads.Add(1)
	}
}

func (c messageCounter) Last(lower, upper []byte) (key, value []byte, err error) {
	c.count(lower)
	return c.Reader.Last(lower, upper)
}

func (c messageCounter) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		for k, v := range c.Reader.Scan(lower, upper, err) {
			if c.count(k); !yield(k, v) {
				return
			}
		}
	}
}

// fillQueues sends count messages to the accounts a000, a001 and so on. Each account gets a copy in its queue of the
// given kind.
func (fx *fixture) fillQueues(kind string, accounts, count int) {
	fx.t.Helper()
	fx.mustApplyTxn(func(txn *spool.Txn) (err error) {
		var put directory.PutAccounts
		m := spool.Enqueue{Envelope: mail.Envelope{From: "sender@shop.example"}, Size: 3}
		for i := range accounts {
			login := fmt.Sprintf("a%03d", i)
			put.Items = append(put.Items, directory.PutAccount{Account: directory.Account{Login: mail.Login(login)}})
			m.Targets = append(m.Targets, spool.Target{Queue: spool.QueueName(kind + "/" + login), To: []mail.Recipient{{Address: "x@y.example"}}})
		}
		for _, err = put.Apply(txn.Tx, txn.Now); err == nil && count > 0; count-- {
			_, err = txn.EnqueueFiltered(asFiltered(m), []byte("a\r\n"))
		}
		return err
	})
}

func (fx *fixture) mustApplyTxn(f func(*spool.Txn) error) {
	fx.t.Helper()
	if err := fx.apply(f); err != nil {
		fx.t.Fatal(err)
	}
}

// fakeLargeMailbox stores the record of a mailbox that is too large for a quick scan, without its messages.
func (fx *fixture) fakeLargeMailbox() {
	fx.mustApplyTxn(func(txn *spool.Txn) error {
		return txn.Tx.Set([]byte("q/mailbox/a000"), kv.Encode(spool.Queue{Messages: queues.MaxQuickScan + 1}))
	})
}

func TestListsReadFewMessages(t *testing.T) {
	fx := newFixture(t)
	fx.fillQueues("account", 100, 1)
	fx.fillQueues("mailbox", 100, 3)
	fx.fillQueues("quarantine", 100, 1)
	fx.fakeLargeMailbox()
	for _, c := range []struct {
		path  string
		limit int64
	}{{"/status", 0}, {"/queues/preview?limit=5", 10}, {"/quarantine?order=newest&limit=5", 0},
		{"/messages?state=hold", 0}, {"/messages?state=active", 0}, {"/waiting?by=sender", 102}} {
		fx.messageReads.Store(0)
		code, text := serveRequest(fx.server.admin, "GET", wire.Prefix+c.path, "")
		if n := fx.messageReads.Load(); code != http.StatusOK || n > c.limit {
			t.Errorf("%s: read %d messages, want at most %d; %d %.200s", c.path, n, c.limit, code, text)
		}
	}
}

func TestQueuePreviewIsTheStartOfTheSortedList(t *testing.T) {
	fx := newFixture(t)
	fx.fillQueues("account", 30, 1)
	fx.fillQueues("quarantine", 2, 5)
	fx.enqueue("account/a020", "a@shop.example", "x@y.example", 100, 0)
	if got, err := fx.admin.PreviewQueues(fx.ctx(), "messages", false, 3); err != nil || len(got.Rows) > 0 {
		t.Errorf("a small queue has a preview: %+v, %v", got, err)
	}
	fx.fakeLargeMailbox()
	all := collect(t, fx.admin.Queues(fx.ctx(), true, false, client.Page{}))
	largest := []wire.QueueSummary{all[20], all[0], all[1]}
	for order, rows := range map[string][]wire.QueueSummary{"messages": largest, "bytes": largest, "name": all[:3]} {
		want := wire.QueuesPreview{Queues: 30, Messages: 31, Bytes: 190, Rows: rows}
		if got, err := fx.admin.PreviewQueues(fx.ctx(), order, false, 3); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("by %s: got %+v, %v; want %+v", order, got, err, want)
		}
	}
}

func TestQuickOverviewLacksOnlyTheAges(t *testing.T) {
	fx := newFixture(t)
	fx.fillQueues("account", 50, 2)
	fx.fakeLargeMailbox()
	for _, login := range []string{"defers", "recent", "held"} {
		fx.addAccount(login)
	}
	fx.enqueue("account/defers", "a@shop.example", "x@y.example", 100, 20*time.Hour)
	fx.failAttempt("account/defers", "451 later", time.Minute)
	fx.enqueue("account/recent", "a@shop.example", "x@y.example", 100, time.Hour)
	fx.failAttempt("account/recent", "451 later", time.Minute)
	if _, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", IDs: []string{fx.enqueueBody("account/held", "a\r\n")}}, nil); err != nil {
		t.Fatal(err)
	}
	quick, quickErr := fx.admin.QuickOverview(fx.ctx())
	full, fullErr := fx.admin.Overview(fx.ctx())
	later, err := fx.admin.QuickOverview(fx.ctx())
	if err := cmp.Or(quickErr, fullErr, err); err != nil || !quick.AgesPending || full.AgesPending || later.AgesPending {
		t.Fatalf("ages pending: %v, %v, %v; want only the first; %v", quick.AgesPending, full.AgesPending, later.AgesPending, err)
	}
	full.At, full.AgesPending = quick.At, true
	full.Waiting = wire.Waiting{Messages: 103, Bytes: full.Waiting.Bytes, Queues: 53}
	if !reflect.DeepEqual(quick, full) {
		t.Errorf("got %+v\nwant %+v", quick, full)
	}
	fx.server.resources.overview.Close()
	fx.server.resources.overview.Init()
	fx.server.resources.overview.Close() // the caches are now empty, and start no count in the background
	fx.messageReads.Store(0)
	fx.admin.QuickOverview(fx.ctx())
	if n := fx.messageReads.Load(); n == 0 || n > 6 {
		t.Errorf("read %d messages, want only those of three queues", n)
	}
	fx.messageReads.Store(0)
	fx.admin.QuickOverview(fx.ctx())
	if n := fx.messageReads.Load(); n != 0 {
		t.Errorf("a second request read %d messages, want none", n)
	}
}

func TestQuarantineIsListedNewestFirstAmongOtherMail(t *testing.T) {
	fx := newFixture(t)
	for _, other := range []int{1, 10, 1} { // 10 makes the list switch from the index to the quarantines
		fx.fillQueues("quarantine", 3, 2)
		fx.fillQueues("account", 30, other)
	}
	want := collect(t, fx.admin.QuarantinePreviews(fx.ctx(), wire.Filter{}, client.Page{}))
	slices.SortStableFunc(want, func(a, b wire.Quarantined) int { return cmp.Compare(b.QueueID, a.QueueID) })
	after := ""
	for i := range 18 {
		if got := collect(t, fx.admin.QuarantinePreviewsNewestFirst(fx.ctx(), wire.Filter{}, client.Page{After: after})); !reflect.DeepEqual(got, want[i:]) {
			t.Fatalf("after %q: got %+v\nwant %+v", after, got, want[i:])
		}
		after = want[i].Ref()
	}
}

func TestHeldMailIncludesSuspendedQueues(t *testing.T) {
	fx := newFixture(t)
	fx.fillQueues("account", 3, 1)
	noError(t, fx.admin.HoldQueue(fx.ctx(), "account/a000", wire.QueueHold{Reason: "moving"}))
	noError(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "account/a002", Reason: "not paid"}))
	if got := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{State: wire.StateHold}, client.Page{})); len(got) != 2 {
		t.Errorf("got %+v, want the messages of a000 and a002", got)
	}
}
