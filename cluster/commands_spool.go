package cluster

import (
	"context"
	"fmt"
	"io"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// Commands about queues and folders that need more than command.Propose.

// Claim asks for a queue to push.
func (n *proposer) Claim(ctx context.Context, c spool.Claim) (spool.ClaimResult, error) {
	c.RecordEnd = c.Queue.IsOutbound() && n.allSupport(spool.Claim{RecordEnd: true})
	return propose[spool.ClaimResult](ctx, n, c, nil)
}

// Settle reports results of a push session.
func (n *proposer) Settle(ctx context.Context, c spool.Settle) (spool.SettleResult, error) {
	if !n.allSupport(c) {
		c.Results = spool.WithoutGrace(c.Results)
	}
	if !n.allSupport(c) {
		c.PrevAttempt = 0
	}
	if hasBounces(c.Results) && n.allSupport(spool.SettleWithTrash{}) {
		return propose[spool.SettleResult](ctx, n, spool.SettleWithTrash(c), nil)
	}
	return propose[spool.SettleResult](ctx, n, c, nil)
}

// hasBounces reports whether mail goes back to its sender.
func hasBounces(results []spool.Result) bool {
	for i := range results {
		for _, to := range results[i].To {
			if to.Status == spool.Failed {
				return true
			}
		}
	}
	return false
}

// Finish ends a push session.
func (n *proposer) Finish(ctx context.Context, c spool.Finish) (spool.FinishResult, error) {
	if !n.allSupport(c) {
		c.Results = spool.WithoutGrace(c.Results)
	}
	if len(c.Results) == 0 || !n.allSupport(c) {
		c.PrevAttempt = 0
	}
	if hasBounces(c.Results) && n.allSupport(spool.SettleWithTrash{}) {
		settled, err := n.Settle(ctx, spool.Settle{Queue: c.Queue, Session: c.Session, Results: c.Results, PrevAttempt: c.PrevAttempt})
		if err != nil {
			return spool.FinishResult{}, err
		}
		c.Results, c.PrevAttempt = nil, 0
		res, err := propose[spool.FinishResult](ctx, n, c, nil)
		res.Settled = settled
		return res, err
	}
	return propose[spool.FinishResult](ctx, n, c, nil)
}

// SetProblem notes what a session learned of a queue's server. While there are older members it
// is not noted.
func (n *proposer) SetProblem(ctx context.Context, c spool.SetProblem) error {
	if !n.allSupport(c) {
		return nil
	}
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// NotifyProblems queues a letter about queues whose server takes nothing.
func (n *proposer) NotifyProblems(ctx context.Context, c spool.NotifyProblems, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// WarnDelayed tells senders that their mail is late. While there are older members they hear only
// when it fails.
func (n *proposer) WarnDelayed(ctx context.Context, c spool.WarnDelayed) (warned int, err error) {
	if !n.allSupport(c) {
		return 0, nil
	}
	return propose[int](ctx, n, c, nil)
}

// Digest queues a letter that tells an account what is in its quarantine. While there are older
// members nobody is told.
func (n *proposer) Digest(ctx context.Context, c spool.Digest, body []byte) (spool.EnqueueResult, error) {
	if !n.allSupport(c) {
		return spool.EnqueueResult{}, mail.Fail(mail.NotFound, "an older member does not support the quarantine")
	}
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// SendQuotaWarning tells a customer that his quota fills up. While there are older members nobody is told.
func (n *proposer) SendQuotaWarning(ctx context.Context, c machine.SendQuotaWarning, body []byte) (spool.EnqueueResult, error) {
	if !n.allSupport(c) {
		return spool.EnqueueResult{}, quota.NoWarningDueError(c.Login, c.Threshold)
	}
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// RequestDelivery makes a queue due for a customer who asks for his mail. While there are older members he may
// have it tried as often as he likes.
func (n *proposer) RequestDelivery(ctx context.Context, c spool.RequestDelivery) (spool.RequestResult, error) {
	if !n.allSupport(c) {
		t, err := command.Propose(ctx, n, spool.Trigger{Queue: c.Queue, Cause: c.Cause})
		return spool.RequestResult{Messages: t.Messages, Denial: t.Denial}, err
	}
	return propose[spool.RequestResult](ctx, n, c, nil)
}

// Expire does what the passing of time asks for. While there are older members, mail in a queue that is held goes back
// like any other.
func (n *proposer) Expire(ctx context.Context, c spool.Expire) (spool.ExpireResult, error) {
	if e := (spool.ExpireWithGrace{Limit: c.Limit}); n.allSupport(e) {
		return propose[spool.ExpireResult](ctx, n, e, nil)
	}
	if !n.allSupport(c) {
		c = spool.Expire{Limit: c.Limit}
	}
	return propose[spool.ExpireResult](ctx, n, c, nil)
}

// Bounds of waiting for push sessions to end for an operator's change.
const (
	busyRetry   = 20 * time.Millisecond
	busyTimeout = 30 * time.Second
)

// Act does an operator's action. Messages that a session may have on the wire are
// waited for: the session is asked to end, then the action is proposed again.
func (n *proposer) Act(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	ctx, cancel := context.WithTimeout(ctx, busyTimeout)
	defer cancel()
	var total spool.ActResult
	for {
		res, err := n.actOnce(ctx, c)
		if err != nil {
			return total, err
		}
		total.Done += res.Done
		total.Missing += res.Missing
		total.Refused = append(total.Refused, res.Refused...)
		if len(res.Busy) == 0 {
			return total, nil
		}
		if host.Sleep(ctx, busyRetry) != nil {
			total.Busy = res.Busy
			return total, mail.Fail(mail.Conflict, "the queue is still being delivered; try again, or hold the queue first")
		}
		c.Items = res.Busy
	}
}

func (n *proposer) actOnce(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	if (c.Action == spool.ActRemove || c.Action == spool.ActBounce) && n.allSupport(spool.ActWithTrash{}) {
		return propose[spool.ActResult](ctx, n, spool.ActWithTrash(c), nil)
	}
	if c.Action == spool.ActRelease && n.allSupport(spool.Release{}) {
		return propose[spool.ActResult](ctx, n, spool.Release(c), nil)
	}
	return propose[spool.ActResult](ctx, n, c, nil)
}

// ReleaseQuarantine releases messages from quarantines. The command has no marker for command.Propose, because callers
// must go through the wrapper that adds rule holds and mirror copies.
func (n *proposer) ReleaseQuarantine(ctx context.Context, c spool.ReleaseQuarantine) (spool.ActResult, error) {
	return propose[spool.ActResult](ctx, n, c, nil)
}

// ForwardQuarantined releases a recipient's mail from a quarantine to where it is forwarded.
func (n *proposer) ForwardQuarantined(ctx context.Context, c spool.ForwardQuarantined, h history.Arrival) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.ForwardQuarantined{Release: c, History: h}, nil)
}

// HoldQueue holds a whole queue, or lifts that.
func (n *proposer) HoldQueue(ctx context.Context, c spool.HoldQueue) error {
	c.RecordEnd = n.allSupport(spool.HoldQueue{RecordEnd: true})
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Suspend stops delivery by a rule, or resumes it.
func (n *proposer) Suspend(ctx context.Context, c spool.Suspend) error {
	c.RecordEnd = n.allSupport(spool.Suspend{RecordEnd: true})
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// EnforceLifetimes tells of late mail of customers and returns what is too old. While there are older members all of it waits.
func (n *proposer) EnforceLifetimes(ctx context.Context, c spool.EnforceLifetimes) (spool.EnforceResult, error) {
	if !n.allSupport(c) {
		return spool.EnforceResult{}, nil
	}
	return propose[spool.EnforceResult](ctx, n, c, nil)
}

// The commands of customers who collect their mail. While a member is older they are refused.

// IndexFolders takes the next step by which an account's folders come to show its mail.
func (n *Node) IndexFolders(ctx context.Context, c folders.Index) (done bool, err error) {
	c.Cluster = n.Identity().Cluster
	return propose[bool](ctx, &n.proposer, c, nil)
}

// SetFoldersCluster moves the numbers of all folders ahead if the rows are from a backup or a rescue. It is for
// the start, before mail is taken. While a member is older no folder gets mail, and IndexFolders sees to it.
func (n *Node) SetFoldersCluster(ctx context.Context) error {
	c := folders.SetCluster{Cluster: n.Identity().Cluster}
	foreign, err := n.Folders().IsFromOtherCluster(c.Cluster)
	if err == nil && foreign && n.allSupport(c) {
		_, err = propose[machine.None](ctx, &n.proposer, c, nil)
	}
	return err
}

// DeleteMail throws messages of a folder away.
func (n *proposer) DeleteMail(ctx context.Context, c folders.Delete) (folders.EditResult, error) {
	if !n.allSupport(c) { // an older member cannot keep deleted mail
		c.KeepLimit = 0
	}
	return propose[folders.EditResult](ctx, n, c, nil)
}

// AppendMail puts a message into a folder, whose text is read from body, exactly c.Size bytes.
func (n *proposer) AppendMail(ctx context.Context, c folders.Append, body io.Reader) (_ folders.UID, err error) {
	var data []byte
	if c.Size > spool.ChunkBytes {
		if c.Staged, err = n.stage(ctx, c.Size, body); err != nil {
			return 0, err
		}
	} else {
		data = make([]byte, c.Size)
		if _, err := io.ReadFull(body, data); err != nil {
			return 0, fmt.Errorf("read the message: %w", err)
		}
	}
	return propose[folders.UID](ctx, n, c, data)
}

// ReleaseLease takes away what the client keeps, and the rest out of its hands.
func (n *proposer) ReleaseLease(ctx context.Context, c folders.ReleaseLease) (removed int, err error) {
	if !n.allSupport(c) { // an older member cannot keep deleted mail
		c.KeepLimit = 0
	}
	return propose[int](ctx, n, c, nil)
}
