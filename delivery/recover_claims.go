package delivery

import (
	"context"

	"bsmtpd/spool"
)

// recoverClaims ends the claims of this node's earlier life. A server that was killed
// leaves those of its sessions in the rows, and until their time is over nobody may
// push these queues: a login would start nothing for ClaimTTL. It must run before
// this life makes a claim of its own, for all that bear the node's name are ended.
// A server that is alone inherits those of all names: its rows may come from a backup
// of another machine.
func (p *Pusher) recoverClaims(ctx context.Context) {
	// The schedule row of a claimed queue stands at the claim's end.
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

// recoverClaim makes a queue due at once if a session of this node left it claimed.
func (p *Pusher) recoverClaim(ctx context.Context, name spool.QueueName) {
	q, ok, err := p.State.Queue(name)
	if err != nil || !ok || q.Claim == nil || q.Claim.Node != p.Self.Node && p.Remote != nil {
		return // a session that is to push the queue reports a row that cannot be read
	}
	if err := p.releaseClaim(ctx, name, *q.Claim, "delivery was interrupted by an unclean shutdown"); err != nil {
		p.Log.Warn("cannot release queue claim from before the restart; delivery resumes when it expires", "queue", name, "error", err)
		return
	}
	p.Log.Info("retrying delivery interrupted by unclean shutdown", "queue", name)
}
