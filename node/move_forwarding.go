package node

import (
	"context"
	"io"

	"bsmtpd/account/move"
	"bsmtpd/account/move/forwarder"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// buildMoveForwarder creates the service that passes on the mail of accounts that have moved to another cluster.
func (n *Node) buildMoveForwarder() {
	cl := n.cluster
	n.moveForwarder = forwarder.New(forwarder.Deps{Moves: n.moves(), Spool: cl.Spool(), History: cl.History(), Proposer: cl, Send: n.mover.Forward, MayRevoke: n.mover.MayRevoke,
		Directory: cl.Directory(), Now: cl.Now, Log: n.log, Metrics: n.reg, Clustered: cl.Client() != nil})
}

// newMoveReceiver returns the receiver of the mail that the former clusters of accounts pass on.
func (n *Node) newMoveReceiver(b *buildState) *forwarder.Receiver {
	cl, tmp := n.cluster, n.opts.Host.FS.PathJoin(b.cfg.Node.DataDir, "tmp")
	return &forwarder.Receiver{Moves: n.moves(), Directory: cl.Directory(), Spool: cl.Spool(), Quota: cl.Quota(), Limits: stateAdapter{cl}.limits, Proposer: cl,
		Protocol: cl.CommonProtocol, Admit: n.admit, FS: cl.TempFS(tmp), TempDir: tmp,
		Store: func(ctx context.Context, r *move.Receipt, m spool.EnqueueFiltered, a history.Arrival, body io.Reader) (spool.EnqueueResult, error) {
			if !n.historySubjects.Load() {
				a.Headers = history.Headers{MessageID: a.Headers.MessageID}
			}
			// The source sends no cause, because the destination may run an older release.
			summary, _, _, _ := policy.CutSummary(m.Copies[0].PrependHeaders)
			a.Decisions[0].Cause = summary.CauseRecord()
			return b.screened.StoreMessage(ctx, intake.Message{Mail: m, History: a, Forwarded: r}, body)
		}}
}

// digestEnabled reports whether this cluster sends an account's quarantine digests.
func (n *Node) digestEnabled(login mail.Login) (bool, error) {
	if a, _ := n.cluster.Directory().Account(login); a != nil && a.Removed != 0 || n.cluster.Directory().IsFrozen(login) {
		return false, nil
	}
	return n.filter.DigestEnabled(login)
}

func (n *Node) moves() move.Reader { return move.Reader{R: n.cluster.Directory().R} }
