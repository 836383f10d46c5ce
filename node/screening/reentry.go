package screening

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/history"
)

// The paths by which accepted mail enters a deliverable queue again. Each is matched against the rules, and proposed as
// one command.

// Act implements api.Node.
func (q *Queue) Act(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	if c.Action != spool.ActRequeue {
		return q.cluster.Act(ctx, c)
	}
	return q.cluster.ScreenedRequeue(ctx, c, func() (rulebook.Screening, error) {
		return q.rules.ScreenStored(len(c.Items), func(i int) (*spool.Message, error) { return q.messageToRequeue(c.Items[i]) })
	})
}

// messageToRequeue returns the removed message that a requeue will restore. It returns nil for a message that the customer
// already had in their mailbox, because rules leave stored mail alone.
func (q *Queue) messageToRequeue(item spool.Item) (*spool.Message, error) {
	trashed, err := q.cluster.Spool().TrashByID(item.ID)
	for i := range trashed {
		if msg := &trashed[i].Message; msg.Queue == item.Queue && (!item.Queue.RestoreTarget().IsMailbox() || msg.Hold != nil) {
			return msg, err
		}
	}
	return nil, err
}

// Limits of one quarantine release command, well below machine.MaxCommandBytes.
const (
	maxReleaseBytes = 128 << 10 // estimated size at which no further message is added
	recipientBytes  = 512       // estimate for one recipient with its mirror copy and rule marks
)

// ReleaseQuarantine implements api.Node.
func (q *Queue) ReleaseQuarantine(ctx context.Context, c spool.ReleaseQuarantine) (total spool.ActResult, err error) {
	if err := q.cluster.CheckIntake(); err != nil { // its mirror copies could not be staged
		return total, err
	}
	for rest := c.Items; len(rest) > 0 && err == nil; rest = rest[len(c.Items):] {
		c.Items = nextReleaseBatch(rest)
		var result spool.ActResult
		result, err = q.releaseBatch(ctx, c)
		total.Done, total.Missing, total.Refused = total.Done+result.Done, total.Missing+result.Missing, append(total.Refused, result.Refused...)
	}
	return total, err
}

// nextReleaseBatch returns the first items, as many as fit into one command.
func nextReleaseBatch(items []spool.ReleaseItem) []spool.ReleaseItem {
	size := 0
	for i, item := range items {
		size += len(item.PrependHeaders)
		for _, t := range item.Targets {
			size += len(t.To) * recipientBytes
		}
		if i > 0 && size > maxReleaseBytes {
			return items[:i]
		}
	}
	return items
}

func (q *Queue) releaseBatch(ctx context.Context, c spool.ReleaseQuarantine) (spool.ActResult, error) {
	command := machine.MirroredRelease{Release: c}
	var items []spool.Item // the quarantined message of each target
	var targets []spool.Target
	for _, item := range c.Items {
		copies, err := q.mirror().StageForRelease(ctx, item.Item, item.Targets, releasedCopies(&item))
		if err != nil {
			return spool.ActResult{}, err
		}
		for _, mirrorCopy := range copies {
			mirrorCopy.Target += len(targets)
			command.Copies = append(command.Copies, mirrorCopy)
		}
		items, targets = append(items, slices.Repeat([]spool.Item{item.Item}, len(item.Targets))...), append(targets, item.Targets...)
	}
	return q.cluster.ScreenedRelease(ctx, command, func() (rulebook.Screening, error) {
		return q.rules.ScreenStored(len(items), func(i int) (*spool.Message, error) {
			msg, err := q.quarantinedMessage(items[i])
			if msg != nil {
				msg.Queue, msg.To = targets[i].Queue, nil
				for _, to := range targets[i].To {
					msg.To = append(msg.To, spool.Recipient{Address: to.Address})
				}
			}
			return msg, err
		})
	})
}

// quarantinedMessage returns a message that is about to be released, or nil if it is missing or damaged, which the release reports.
func (q *Queue) quarantinedMessage(item spool.Item) (*spool.Message, error) {
	msg, ok, err := q.cluster.Spool().Message(item.Queue, item.ID)
	isMissing := err == nil && !ok
	if isMissing || mail.IsUndecodable(err) {
		return nil, nil
	}
	return &msg, err
}

func releasedCopies(item *spool.ReleaseItem) []spool.Copy {
	return slices.Repeat([]spool.Copy{{PrependHeaders: item.PrependHeaders, SkipBytes: item.SkipBytes}}, len(item.Targets))
}

// ForwardQuarantined implements api.Node.
func (q *Queue) ForwardQuarantined(ctx context.Context, c spool.ForwardQuarantined, h history.Arrival) (spool.EnqueueResult, error) {
	if err := q.cluster.CheckIntake(); err != nil {
		return spool.EnqueueResult{}, err
	}
	msg, err := q.quarantinedMessage(c.Item)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	enqueue, header := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: c.Targets}}, []byte(nil)
	if msg != nil {
		enqueue.Enqueue.Envelope.From = msg.From
		stored, err := q.cluster.Spool().OpenBody(msg.Body)
		if err == nil {
			header, _, err = peekHeader(stored)
			stored.Close()
		}
		if body.IsRemoteError(err) { // after other errors the message has just left, or cannot be delivered either
			return spool.EnqueueResult{}, err
		}
	}
	copies, err := q.mirror().StageForRelease(ctx, c.Item, c.Targets, c.Copies)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	command := machine.MirroredForward{Forward: machine.ForwardQuarantined{Release: c, History: h}, Copies: copies}
	return q.cluster.ScreenedForward(ctx, command, func() (rulebook.Screening, error) { return q.rules.ScreenAccepted(enqueue, h, header) })
}

// Resend implements mirror.Cluster.
func (q *Queue) Resend(ctx context.Context, mark catalog.MarkResent, enqueue spool.EnqueueFiltered, body io.Reader) (spool.EnqueueResult, error) {
	original, err := q.cluster.Mirrors().OriginalID(mark.Ref, mark.Copy)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	var arrival history.Arrival
	if attempts, _ := q.cluster.History().Lookup(history.AttemptID{ID: original}, mark.Ref.Login); len(attempts) > 0 { // else the client is no longer known
		arrival.Client, arrival.Helo = attempts[0].Client, attempts[0].Helo
	}
	return q.storeAccepted(ctx, intake.Message{Source: intake.Mirror, Mail: enqueue, Resent: &mark}, arrival, body)
}

// Enqueue implements session.Mailboxes.
func (q *Queue) Enqueue(ctx context.Context, c spool.EnqueueFiltered, forwards []history.Forward,
	body io.Reader) (spool.EnqueueResult, error) {
	m := intake.Message{Source: intake.Rerouted, Mail: c, History: history.Arrival{Forwards: forwards}}
	return q.storeAccepted(ctx, m, history.Arrival{}, body)
}

// storeAccepted stores mail that was accepted before as a new message. arrival describes its original client.
func (q *Queue) storeAccepted(ctx context.Context, m intake.Message, arrival history.Arrival, body io.Reader) (spool.EnqueueResult, error) {
	header, body, err := peekHeader(body)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	screen := func() (rulebook.Screening, error) { return q.rules.ScreenAccepted(m.Mail, arrival, header) }
	if m.Rules, err = screen(); err != nil {
		return spool.EnqueueResult{}, err
	}
	return q.cluster.StoreMessage(ctx, m, body, screen)
}

// peekHeader returns the beginning of a message, which includes its header, and a reader of the whole message.
func peekHeader(body io.Reader) (header []byte, full io.Reader, err error) {
	if header, err = io.ReadAll(io.LimitReader(body, mimeparse.MaxHeaderBytes)); err != nil {
		err = fmt.Errorf("read the message: %w", err)
	}
	return header, io.MultiReader(bytes.NewReader(header), body), err
}
