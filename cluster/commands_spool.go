package cluster

import (
	"context"
	"fmt"
	"io"
	"time"

	"bsmtpd/account/outage"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/move/records"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Commands about queues and folders that need more than command.Propose.

// Claim requests the claim on a queue for a delivery session.
func (n *proposer) Claim(ctx context.Context, c spool.Claim) (spool.ClaimResult, error) {
	c.RecordEnd = c.Queue.IsOutbound()
	return propose[spool.ClaimResult](ctx, n, c, nil)
}

// Settle records delivery results of a session.
func (n *proposer) Settle(ctx context.Context, c spool.Settle) (spool.SettleResult, error) {
	if hasBounces(c.Results) {
		return propose[spool.SettleResult](ctx, n, spool.SettleWithTrash(c), nil)
	}
	return propose[spool.SettleResult](ctx, n, c, nil)
}

// hasBounces reports whether any recipient has failed permanently.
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

// Finish records the last results of a delivery session and ends the session.
func (n *proposer) Finish(ctx context.Context, c spool.Finish) (spool.FinishResult, error) {
	if !hasBounces(c.Results) {
		return propose[spool.FinishResult](ctx, n, c, nil)
	}
	// Finish cannot keep bounced mail in the trash.
	settled, err := n.Settle(ctx, spool.Settle{Queue: c.Queue, Session: c.Session, Results: c.Results, PrevAttempt: c.PrevAttempt})
	if err != nil {
		return spool.FinishResult{}, err
	}
	c.Results = nil
	c.PrevAttempt = 0
	res, err := propose[spool.FinishResult](ctx, n, c, nil)
	res.Settled = settled
	return res, err
}

// SetProblem records the problem that a delivery session found with a queue's server.
func (n *proposer) SetProblem(ctx context.Context, c spool.SetProblem) error {
	_, err := propose[machine.None](ctx, n, c)
	return err
}

// NotifyProblems queues a notice about queues whose server accepts no mail.
func (n *proposer) NotifyProblems(ctx context.Context, queues []spool.QueueName, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, spool.NotifyProblems{Queues: queues, Notice: notice}, body)
}

// RecordRescan changes the verdict on a waiting message, and queues the notice about it if that has targets. by is
// empty for an automatic rescan.
func (n *proposer) RecordRescan(ctx context.Context, c spool.ChangeVerdict, by string, notice spool.Enqueue, body []byte) error {
	_, err := propose[spool.EnqueueResult](ctx, n, machine.RecordRescan{Change: c, By: by, Notice: notice}, body)
	return err
}

// ReportOutage records the start or end of a customer's outage, and queues its notice.
func (n *proposer) ReportOutage(ctx context.Context, r outage.Report, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, machine.ReportOutage{Report: r, Notice: notice}, body)
}

// WarnDelayed schedules delay warnings for senders.
func (n *proposer) WarnDelayed(ctx context.Context, c spool.WarnDelayed) (warned int, err error) {
	return propose[int](ctx, n, c)
}

// Digest queues a quarantine digest for an account.
func (n *proposer) Digest(ctx context.Context, c spool.Digest, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	c.Notice = notice
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// SendQuotaWarning warns a customer that their quota is filling up.
func (n *proposer) SendQuotaWarning(ctx context.Context, c machine.SendQuotaWarning, body []byte) (spool.EnqueueResult, error) {
	return propose[spool.EnqueueResult](ctx, n, c, body)
}

// RequestDelivery makes a queue due at the customer's request.
func (n *proposer) RequestDelivery(ctx context.Context, c spool.RequestDelivery) (spool.RequestResult, error) {
	return propose[spool.RequestResult](ctx, n, c, nil)
}

// Expire processes the spool's expired deadlines. Mail in a held queue does not expire.
func (n *proposer) Expire(ctx context.Context, c spool.Expire) (spool.ExpireResult, error) {
	return propose[spool.ExpireResult](ctx, n, spool.ExpireWithGrace{Limit: c.Limit}, nil)
}

// Retry interval and timeout for an operator's change that must wait for a delivery session to end.
const (
	busyRetry    = 20 * time.Millisecond
	maxBusyRetry = 250 * time.Millisecond
	busyTimeout  = 30 * time.Second
)

// Act performs an operator's action on messages. If a delivery session may be transmitting some of them, the
// action is retried for up to busyTimeout.
func (n *proposer) Act(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	waitCtx, cancelWait := context.WithTimeout(ctx, busyTimeout)
	defer cancelWait()
	ctx, cancel := context.WithTimeout(ctx, 2*busyTimeout) // so that the outcome of the last command is known
	defer cancel()
	var total spool.ActResult
	for delay := busyRetry; ; delay = min(2*delay, maxBusyRetry) {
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
		if host.Sleep(waitCtx, delay) != nil {
			total.Busy = res.Busy
			return total, mail.Fail(mail.Conflict, "the queue is still being delivered; try again, or hold the queue first")
		}
		c.Items = res.Busy
	}
}

func (n *proposer) actOnce(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	switch c.Action {
	case spool.ActRemove, spool.ActBounce:
		return propose[spool.ActResult](ctx, n, spool.ActWithTrash(c), nil)
	case spool.ActRelease:
		return propose[spool.ActResult](ctx, n, spool.Release(c), nil)
	}
	return propose[spool.ActResult](ctx, n, c, nil)
}

// HoldQueue holds or releases a whole queue.
func (n *proposer) HoldQueue(ctx context.Context, c spool.HoldQueue) error {
	c.RecordEnd = true
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Suspend suspends or resumes delivery.
func (n *proposer) Suspend(ctx context.Context, c spool.Suspend) error {
	c.RecordEnd = true
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// EnforceLifetimes schedules delay warnings for customers' queued mail and bounces mail that has exceeded its queue
// lifetime.
func (n *proposer) EnforceLifetimes(ctx context.Context, c spool.EnforceLifetimes) (spool.EnforceResult, error) {
	return propose[spool.EnforceResult](ctx, n, c)
}

// Mailbox commands for POP3 and IMAP.

// IndexFolders performs the next step of indexing an account's mail into its folders.
func (n *Node) IndexFolders(ctx context.Context, c folders.Index) (done bool, err error) {
	c.Cluster = n.Identity().Cluster
	return propose[bool](ctx, &n.proposer, c, nil)
}

// SetFoldersCluster advances the UIDs of all folders if the state comes from a restore or a rescue. Call it at
// startup, before accepting mail.
func (n *Node) SetFoldersCluster(ctx context.Context) error {
	c := folders.SetCluster{Cluster: n.Identity().Cluster}
	foreign, err := n.Folders().IsFromOtherCluster(c.Cluster)
	if err == nil && foreign {
		_, err = propose[machine.None](ctx, &n.proposer, c, nil)
	}
	return err
}

// DeleteMail deletes messages from a folder.
func (n *proposer) DeleteMail(ctx context.Context, c folders.Delete) (folders.EditResult, error) {
	return propose[folders.EditResult](ctx, n, c, nil)
}

// AppendMail adds a message to a folder. It reads exactly c.Size bytes from body.
func (n *proposer) AppendMail(ctx context.Context, c folders.Append, body io.Reader) (folders.UID, error) {
	data, err := n.readUpload(ctx, &c, body)
	if err != nil {
		return 0, err
	}
	return propose[folders.UID](ctx, n, c, data)
}

// ImportMail is like AppendMail for a message from another server.
func (n *proposer) ImportMail(ctx context.Context, c folders.ImportMessage, body io.Reader) (folders.UID, error) {
	data, err := n.readUpload(ctx, &c.Append, body)
	if err != nil {
		return 0, err
	}
	return propose[folders.UID](ctx, n, c, data)
}

// RestoreMail stores messages from a backup. data holds the bodies that have not been staged with StageBody.
func (n *proposer) RestoreMail(ctx context.Context, c machine.RestoreMail, data []byte) ([]mail.ID, error) {
	return propose[[]mail.ID](ctx, n, c, data)
}

// StageMovedBodies stores body chunks for an account that is moving to this cluster. data is their concatenation.
func (n *proposer) StageMovedBodies(ctx context.Context, c records.StageBodies, data []byte) error {
	_, err := propose[machine.None](ctx, n, c, data)
	return err
}

// StageBody stages a body for RestoreMail. It reads exactly size bytes.
func (n *proposer) StageBody(ctx context.Context, size int64, body io.Reader) (spool.BodyID, error) {
	return n.stage(ctx, size, body)
}

// readUpload returns the data of a message that can accompany its command. It stages a larger one, and sets c.Staged.
func (n *proposer) readUpload(ctx context.Context, c *folders.Append, body io.Reader) (data []byte, err error) {
	if c.Size > spool.ChunkBytes {
		c.Staged, err = n.stage(ctx, c.Size, body)
		return nil, err
	}
	data = make([]byte, c.Size)
	if _, err := io.ReadFull(body, data); err != nil {
		return nil, fmt.Errorf("read the message: %w", err)
	}
	return data, nil
}

// ReleaseLease ends a POP3 lease. It removes the messages that the client has deleted and unlocks the rest.
func (n *proposer) ReleaseLease(ctx context.Context, c folders.ReleaseLease) (removed int, err error) {
	return propose[int](ctx, n, c, nil)
}
