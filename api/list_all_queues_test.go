package api

import (
	"reflect"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/spool"
)

// Listing all messages in one scan equals the concatenated per-queue lists, from any cursor and in any message
// state.
func TestTheListOfEverythingIsTheListsOfTheQueues(t *testing.T) {
	fx, ids := newQueuesFixture(t)
	noError(t, fx.admin.HoldQueue(fx.ctx(), "account/pietersen", wire.QueueHold{Reason: "asked"}))
	noError(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "out/far.example", Reason: "asked"}))
	if _, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", IDs: []string{ids["b"]}}, nil); err != nil {
		t.Fatal(err)
	}
	var want []wire.QueueRow
	for q := range fx.admin.Queues(fx.ctx(), true, false, client.Page{}) {
		want = append(want, collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{Queue: q.Queue}, client.Page{}))...)
	}
	all := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{}))
	if len(all) != len(ids) || !reflect.DeepEqual(all, want) {
		t.Errorf("all: %+v\nwant %+v", all, want)
	}
	for i, r := range all {
		rest := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{After: r.Queue + ":" + r.QueueID}))
		if len(rest) != len(all)-i-1 || len(rest) > 0 && !reflect.DeepEqual(rest, all[i+1:]) {
			t.Errorf("after %s: %+v", r.QueueID, rest)
		}
	}
}

// A queue with a corrupt record is skipped, and the list ends with an error.
func TestADamagedQueueDoesNotHideTheOthers(t *testing.T) {
	fx, _ := newQueuesFixture(t)
	noError(t, fx.apply(func(txn *spool.Txn) error { return txn.Tx.Set([]byte("q/account/jansen"), []byte{0xff}) }))
	n, failed := 0, error(nil)
	for _, err := range fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{}) {
		if err != nil {
			failed = err
			break
		}
		n++
	}
	if n != 3 || failed == nil {
		t.Errorf("%d messages and %v, want the 3 of other queues and what is damaged", n, failed)
	}
}
