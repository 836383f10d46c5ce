package cluster

import (
	"testing"
	"time"

	"bsmtpd/cluster/bodies/reclaim"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// reclaimWhenIdle runs the pass that is due once the node has been idle.
func (fx *fixture) reclaimWhenIdle() {
	fx.t.Helper()
	now := time.Now()
	work, due := fx.node.deletions.Due(now.Add(time.Hour))
	if !due {
		work = reclaim.Everything // no deletion is pending
	}
	if !fx.node.reclaimIdle(work) {
		fx.t.Fatal("the pass is incomplete")
	}
}

func TestAnIdleNodeFreesTheSpaceOfDeletedMail(t *testing.T) {
	t.Parallel()
	const count, size = 3 * trailingLogs, 3000
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<30)
	bodies := map[mail.ID]string{}
	var first, rest []mail.ID
	for i := range uint64(count) {
		text := randomText(i, size)
		sent, err := fx.sendMail(text, "jansen")
		fx.must(err)
		if i%3 == 0 {
			first = append(first, sent.ID)
		} else {
			rest, bodies[sent.ID] = append(rest, sent.ID), text
		}
	}
	used := func() int64 {
		_, retained := fx.node.retained.Size()
		return retained + int64(kv.Metrics(fx.node.db).BlobFiles.LiveSize)
	}

	fx.markDelivered(first[len(first)-1])
	if fx.reclaimWhenIdle(); fx.firstIndex() < count-2*trailingLogs {
		t.Fatalf("the log still begins at entry %d", fx.firstIndex())
	}

	full := used()
	fx.markDelivered(first[:len(first)-1]...)
	if fx.reclaimWhenIdle(); used() > full/4*3 {
		t.Errorf("%d of %d bytes are in use after a third of the mail was delivered", used(), full)
	}
	fx.crash(1)
	fx.start(false)
	fx.wantBodies(bodies)

	fx.markDelivered(rest...)
	if fx.reclaimWhenIdle(); used() > 0 {
		t.Errorf("%d bytes are in use after all mail was delivered", used())
	}
}
