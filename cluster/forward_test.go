package cluster

import (
	"context"
	"net/http"
	"testing"
	"time"

	"bsmtpd/cluster/machine"
)

// After a leadership transfer, a late heartbeat can make a follower send a batch to the previous leader.
// The follower must wait for the refusal, which allows it to send the batch again.
func TestABatchSentToTheWrongNodeCanBeSentAgain(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		followers := tc.followers()
		sender, wrong := followers[0], followers[1]
		replyLate := func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(8 * forwardPollInterval) // until the sender has seen that another node leads
			wrong.servePropose(w, r)
		}
		tc.stop(wrong)
		tc.tweak = func(o *Options) { o.RPCHandlers = map[string]http.Handler{pathPropose: http.HandlerFunc(replyLate)} }
		tc.start(wrong)
		tc.eventually("the sender is connected again", func() error {
			_, err := sender.fetchStatus(t.Context(), wrong.name)
			return err
		})

		batch := newBatch([]*proposal{{done: make(chan machine.Reply, 1)}})
		for _, term := sender.leaderAndTerm(); !sender.outbox.add(batch, term); time.Sleep(time.Millisecond) {
			_, term = sender.leaderAndTerm()
		}
		defer sender.outbox.remove(batch)

		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if result := sender.submitBatch(ctx, wrong.name, batch); !result.retryable {
			t.Errorf("the batch cannot be sent again: %v", result.err)
		}
	})
}

// A node that has lost a response may retry after the other nodes have sent any number of batches.
func TestBusyNodesDoNotEvictAnotherNodesBatchFromTheInbox(t *testing.T) {
	var in batchCache
	var last uint64
	appendEntry := func() (uint64, error) { last++; return last, nil }
	retried := machine.Header{Term: 1, Origin: 1, Seq: 1}
	first, _ := in.doOnce("quiet", retried, appendEntry)
	for seq := range uint64(2 * maxCachedBatches) {
		in.doOnce("busy", machine.Header{Term: 1, Origin: 2, Seq: seq}, appendEntry)
	}
	if again, _ := in.doOnce("quiet", retried, appendEntry); again != first {
		t.Errorf("the batch is in entries %d and %d", first, again)
	}
	if len(in.entries) != maxCachedBatches+1 {
		t.Errorf("the batch cache holds %d batches, want %d", len(in.entries), maxCachedBatches+1)
	}
}
