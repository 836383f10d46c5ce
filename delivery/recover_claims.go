package delivery

import (
	"context"

	"bsmtpd/spool"
)

// recoverClaims releases the claims that this node held before an unclean shutdown. They would otherwise block
// their queues, even after a login, for up to ClaimTTL. It must run before the node makes any new claim, because it
// releases all claims with the node's name. A single node releases the claims of all names, because its state may
// come from another machine's backup.
func (sch *Scheduler) recoverClaims(ctx context.Context) {
	// A claimed queue is scheduled at its claim's expiry time.
	end := sch.Now().Add(sch.conf.Load().ClaimTTL)
	var err error
	for d := range sch.State.Schedule(spool.Due{}, end, &err) {
		if ctx.Err() != nil {
			return
		}
		q, _, readErr := sch.State.Queue(d.Queue)
		if readErr != nil || q.Claim == nil {
			continue // an unreadable record is reported by the queue's next session
		}
		if q.Claim.Node != sch.Self.Node && sch.Remote != nil {
			continue
		}
		if err := sch.releaseClaim(ctx, d.Queue, *q.Claim, "delivery was interrupted by an unclean shutdown"); err != nil {
			sch.Log.Warn("cannot release queue claim from before the restart; delivery resumes when it expires", "queue", d.Queue, "error", err)
			continue
		}
		sch.Log.Info("retrying delivery interrupted by unclean shutdown", "queue", d.Queue)
	}
	if err != nil {
		sch.Log.Error("cannot read delivery schedule; deliveries interrupted by the unclean shutdown resume when their claims expire", "error", err)
	}
}
