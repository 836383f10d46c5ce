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
	c.RecordEnd = c.Queue.IsOutbound() && n.all(spool.Claim{RecordEnd: true})
	return propose[spool.ClaimResult](ctx, n, c, nil)
}

// Settle reports results of a push session.
func (n *proposer) Settle(ctx context.Context, c spool.Settle) (spool.SettleResult, error) {
	if !n.all(c) {
		c.Results = spool.WithoutGrace(c.Results)
	}
	if !n.all(c) {
		c.PrevAttempt = 0
	}
	if returns(c.Results) && n.all(spool.SettleWithTrash{}) {
		return propose[spool.SettleResult](ctx, n, spool.SettleWithTrash(c), nil)
	}
	return propose[spool.SettleResult](ctx, n, c, nil)
}

// returns reports whether mail goes back to its sender.
func returns(results []spool.Result) bool {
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
	if !n.all(c) {
		c.Results = spool.WithoutGrace(c.Results)
	}
	if len(c.Results) == 0 || !n.all(c) {
		c.PrevAttempt = 0
	}
	if returns(c.Results) && n.all(spool.SettleWithTrash{}) {
		settled, err := n.Settle(ctx, spool.Settle{Queue: c.Queue, Session: c.Session, Results: c.Results, PrevAttempt: c.PrevAttempt})
		if err != nil {
			return spool.FinishResult{}, err
		}
		c.Results, c.PrevAttempt = nil, 0
		done, err := propose[spool.FinishResult](ctx, n, c, nil)
		done.Settled = settled
		return done, err
	}
	return propose[spool.FinishResult](ctx, n, c, nil)
}

// Blame notes what a session learned of a queue's server. While there are older members it
// is not noted.
func (n *proposer) Blame(ctx context.Context, c spool.SetProblem) error {
	if !n.all(c) {
		return nil
	}
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Tell queues a letter about queues whose server takes nothing.
func (n *proposer) Tell(ctx context.Context, c spool.NotifyProblems, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// Overdue tells senders that their mail is late. While there are older members they hear only
// when it fails.
func (n *proposer) Overdue(ctx context.Context, c spool.WarnDelayed) (told int, err error) {
	if !n.all(c) {
		return 0, nil
	}
	return propose[int](ctx, n, c, nil)
}

// Digest queues a letter that tells an account what is in its quarantine. While there are older
// members nobody is told.
func (n *proposer) Digest(ctx context.Context, c spool.Digest, body []byte) (spool.EnqueueResult, error) {
	if !n.all(c) {
		return spool.EnqueueResult{}, mail.Fail(mail.NotFound, "an older member does not support the quarantine")
	}
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// Warn tells a customer that his quota fills up. While there are older members nobody is told.
func (n *proposer) Warn(ctx context.Context, c machine.SendQuotaWarning, body []byte) (spool.EnqueueResult, error) {
	if !n.all(c) {
		return spool.EnqueueResult{}, quota.NoWarningDueError(c.Login, c.Threshold)
	}
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// Ask makes a queue due for a customer who asks for his mail. While there are older members he may
// have it tried as often as he likes.
func (n *proposer) Ask(ctx context.Context, c spool.RequestDelivery) (spool.RequestResult, error) {
	if !n.all(c) {
		t, err := command.Propose(ctx, n, spool.Trigger{Queue: c.Queue, Cause: c.Cause})
		return spool.RequestResult{Messages: t.Messages, Denial: t.Denial}, err
	}
	return propose[spool.RequestResult](ctx, n, c, nil)
}

// Expire does what the passing of time asks for. While there are older members, mail in a queue that is held goes back
// like any other.
func (n *proposer) Expire(ctx context.Context, c spool.Expire) (spool.ExpireResult, error) {
	if e := (spool.ExpireWithGrace{Limit: c.Limit}); n.all(e) {
		return propose[spool.ExpireResult](ctx, n, e, nil)
	}
	if !n.all(c) {
		c = spool.Expire{Limit: c.Limit}
	}
	return propose[spool.ExpireResult](ctx, n, c, nil)
}

// Bounds of waiting for push sessions to end for an operator's change.
const (
	busyPause = 20 * time.Millisecond
	busyWait  = 30 * time.Second
)

// Act does an operator's action. Messages that a session may have on the wire are
// waited for: the session is asked to end, then the action is proposed again.
func (n *proposer) Act(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	ctx, cancel := context.WithTimeout(ctx, busyWait)
	defer cancel()
	var total spool.ActResult
	for {
		acted, err := n.act(ctx, c)
		if err != nil {
			return total, err
		}
		total.Done += acted.Done
		total.Missing += acted.Missing
		total.Refused = append(total.Refused, acted.Refused...)
		if len(acted.Busy) == 0 {
			return total, nil
		}
		if host.Sleep(ctx, busyPause) != nil {
			total.Busy = acted.Busy
			return total, mail.Fail(mail.Conflict, "the queue is still being delivered; try again, or hold the queue first")
		}
		c.Items = acted.Busy
	}
}

func (n *proposer) act(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	if (c.Action == spool.ActRemove || c.Action == spool.ActBounce) && n.all(spool.ActWithTrash{}) {
		return propose[spool.ActResult](ctx, n, spool.ActWithTrash(c), nil)
	}
	if c.Action == spool.ActRelease && n.all(spool.Release{}) {
		return propose[spool.ActResult](ctx, n, spool.Release(c), nil)
	}
	return propose[spool.ActResult](ctx, n, c, nil)
}

// LetOut releases messages from quarantines. The command has no marker for command.Propose, because callers
// must go through the wrapper that adds rule holds and mirror copies.
func (n *proposer) LetOut(ctx context.Context, c spool.ReleaseQuarantine) (spool.ActResult, error) {
	return propose[spool.ActResult](ctx, n, c, nil)
}

// SendOn releases a recipient's mail from a quarantine to where it is forwarded.
func (n *proposer) SendOn(ctx context.Context, c spool.ForwardQuarantined, h history.Arrival) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.ForwardQuarantined{Release: c, History: h}, nil)
}

// HoldQueue holds a whole queue, or lifts that.
func (n *proposer) HoldQueue(ctx context.Context, c spool.HoldQueue) error {
	c.RecordEnd = n.all(spool.HoldQueue{RecordEnd: true})
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Suspend stops delivery by a rule, or resumes it.
func (n *proposer) Suspend(ctx context.Context, c spool.Suspend) error {
	c.RecordEnd = n.all(spool.Suspend{RecordEnd: true})
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Age tells of late mail of customers and returns what is too old. While there are older members all of it waits.
func (n *proposer) Age(ctx context.Context, c spool.EnforceLifetimes) (spool.EnforceResult, error) {
	if !n.all(c) {
		return spool.EnforceResult{}, nil
	}
	return propose[spool.EnforceResult](ctx, n, c, nil)
}

// The commands of customers who collect their mail. While a member is older they are refused.

// SortMail takes the next step by which an account's folders come to show its mail.
func (n *Node) SortMail(ctx context.Context, c folders.Index) (done bool, err error) {
	c.Cluster = n.Identity().Cluster
	return propose[bool](ctx, &n.proposer, c, nil)
}

// LeapUIDs moves the numbers of all folders ahead if the rows are from a backup or a rescue. It is for
// the start, before mail is taken. While a member is older no folder gets mail, and SortMail sees to it.
func (n *Node) LeapUIDs(ctx context.Context) error {
	c := folders.SetCluster{Cluster: n.Identity().Cluster}
	foreign, err := n.Folders().IsFromOtherCluster(c.Cluster)
	if err == nil && foreign && n.all(c) {
		_, err = propose[machine.None](ctx, &n.proposer, c, nil)
	}
	return err
}

// DeleteMail throws messages of a folder away.
func (n *proposer) DeleteMail(ctx context.Context, c folders.Delete) (folders.EditResult, error) {
	if !n.all(c) { // an older member cannot keep deleted mail
		c.KeepLimit = 0
	}
	return propose[folders.EditResult](ctx, n, c, nil)
}

// AppendMail puts a message into a folder, whose text is read from body, exactly c.Size bytes.
func (n *proposer) AppendMail(ctx context.Context, c folders.Append, body io.Reader) (_ folders.UID, err error) {
	var whole []byte
	if c.Size > spool.ChunkBytes {
		if c.Staged, err = n.stage(ctx, c.Size, body); err != nil {
			return 0, err
		}
	} else {
		whole = make([]byte, c.Size)
		if _, err := io.ReadFull(body, whole); err != nil {
			return 0, fmt.Errorf("read the message: %w", err)
		}
	}
	return propose[folders.UID](ctx, n, c, whole)
}

// ReturnMail takes away what the client keeps, and the rest out of its hands.
func (n *proposer) ReturnMail(ctx context.Context, c folders.ReleaseLease) (taken int, err error) {
	if !n.all(c) { // an older member cannot keep deleted mail
		c.KeepLimit = 0
	}
	return propose[int](ctx, n, c, nil)
}
