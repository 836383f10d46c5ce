package cluster

import (
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// While the disk is stalled, clients time out and retry. Their abandoned proposals still use memory, so they must
// count against the budget. When the disk recovers, they must not be stored in addition to the retries.
func TestAbandonedProposalsUseBudgetAndAreDropped(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.addAccount("jansen", 1<<20)
		disk := &slowFS{}
		fx.restartWith(func(h *host.Host, o *Options) { disk.FS, h.FS = h.FS, disk; o.ApplyTimeout = 200 * time.Millisecond })
		release := disk.stall()
		defer release()
		chunk := make([]byte, spool.ChunkBytes)
		const wave = maxProposalBytes/spool.ChunkBytes + 50
		for range 4 {
			var clients sync.WaitGroup
			for range wave {
				clients.Go(func() {
					_, err := propose[spool.StageResult](t.Context(), &fx.node.proposer, spool.Stage{}, chunk)
					if k := mail.KindOf(err); k != mail.Unavailable && k != mail.Limit {
						t.Errorf("on a stalled disk: %v", err)
					}
				})
			}
			clients.Wait()
			if held := len(fx.node.proposer.proposals) * spool.ChunkBytes; held > maxProposalBytes {
				t.Fatalf("%d bytes wait to be committed, at most %d", held, maxProposalBytes)
			}
		}
		if len(fx.node.proposer.proposals) == 0 {
			t.Fatal("nothing waits: the test sees nothing")
		}
		release()
		synctest.Wait()
		if _, err := fx.sendMail("again", "jansen"); err != nil {
			t.Fatalf("mail is rejected although the disk has recovered: %v", err)
		}
		staged := 0
		var err error
		for range fx.node.StateStore().Scan([]byte("g/"), []byte("g0"), &err) {
			staged++
		}
		if err != nil || staged > wave/2 {
			t.Errorf("%d chunks that were given up were kept: %v", staged, err)
		}
		if err := fx.node.Close(); err != nil {
			t.Error(err)
		}
	})
}

// The caller has reported a temporary failure, so a later leader must not get the command.
func TestAnAbandonedProposalStopsWaitingForALeader(t *testing.T) {
	t.Parallel()
	n := &newFixture(t).node.proposer
	setTerm := func(term uint64) {
		n.outbox.mu.Lock()
		defer n.outbox.mu.Unlock()
		n.outbox.term = term
	}
	setTerm(math.MaxUint64) // the known leader's term has ended
	defer setTerm(0)
	c, err := machine.NewCommand(spool.Stage{}, []byte("data"))
	if err != nil {
		t.Fatal(err)
	}
	pr := &proposal{Command: c, done: make(chan machine.Reply, 1)}
	pr.abandoned.Store(true)
	if n.commitBatch(newBatch([]*proposal{pr})); len(pr.done) > 0 {
		t.Errorf("the proposal waited until its batch failed: %v", (<-pr.done).Err)
	}
}
