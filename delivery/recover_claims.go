package delivery

import (
	"context"

	"bsmtpd/spool"
)

// recoverClaims releases the claims that this node held before an unclean shutdown. They would otherwise block
// their queues, even after a login, for up to ClaimTTL. It must run before the node makes any new claim, because it
// releases all claims with the node's name. A single node releases the claims of all names, because its state may
// come from another machine's backup.
func (p *Pusher) recoverClaims(ctx context.Context) {
	// A claimed queue is scheduled at its claim's expiry time.
	end := p.Now().Add(p.conf.Load().ClaimTTL)
	page, err := p.State.Due(end, scanPageSize)
	for err == nil && len(page) > 0 && ctx.Err() == nil {
		for _, d := range page {
			p.recoverClaim(ctx, d.Queue)
		}
		page, err = p.State.DueAfter(page[len(page)-1], end, scanPageSize)
	}
	if err != nil {
		p.Log.Error("cannot read delivery schedule; deliveries interrupted by the unclean shutdown resume when their claims expire", "error", err)
	}
}

// recoverClaim releases a claim left from before the restart, which makes the queue due immediately.
func (p *Pusher) recoverClaim(ctx context.Context, name spool.QueueName) {
	q, ok, err := p.State.Queue(name)
	if err != nil || !ok || q.Claim == nil || q.Claim.Node != p.Self.Node && p.Remote != nil {
		return // an unreadable record is reported by the queue's next session
	}
	if err := p.releaseClaim(ctx, name, *q.Claim, "delivery was interrupted by an unclean shutdown"); err != nil {
		p.Log.Warn("cannot release queue claim from before the restart; delivery resumes when it expires", "queue", name, "error", err)
		return
	}
	p.Log.Info("retrying delivery interrupted by unclean shutdown", "queue", name)
}
