package cluster

import (
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/cluster/machine"
	"bsmtpd/spool"
)

// Commands about the DNS of customers' domains.

// Watched reads what is known of it.
func (n *store) Watched() findings.Reader { return findings.Reader{R: n.db} }

// MayWatch says why none of them can be proposed: a member would have to stop at it.
func (n *proposer) MayWatch() error { return n.allowed(machine.Looked{}) }

// NoteDNS notes what a look has found, and queues the letter about it. mail.Conflict: the row has changed.
func (n *proposer) NoteDNS(ctx context.Context, c findings.Note, letter spool.Enqueue, body []byte) (spool.Enqueued, error) {
	return propose[spool.Enqueued](ctx, n, machine.Looked{Note: c, Letter: letter}, body)
}

// RemoveWatched removes a domain, and its owner will hear of it; not while there are older members.
func (n *proposer) RemoveWatched(ctx context.Context, c directory.RemoveDomain) error {
	all := machine.RemoveWatched{Remove: c}
	if !n.all(all) {
		return n.RemoveDomain(ctx, c)
	}
	return n.plainly(ctx, all)
}
