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
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// The paths by which accepted mail enters a deliverable queue again. Each is matched against the rules, and proposed as
// one machine.Screened command. Below protocol version 14 each uses the older command, to which rules do not apply.

// Act implements api.Node.
func (q *Queue) Act(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	if c.Action != spool.ActRequeue || !q.cluster.SupportsScreening() {
		return q.cluster.Act(ctx, c)
	}
	return q.cluster.ScreenedRequeue(ctx, c, func() (rulebook.Screening, error) {
		return q.rules.ScreenStored(len(c.Items), func(i int) (*spool.Message, error) { return q.requeued(c.Items[i]) })
	})
}

// requeued returns the removed message that a requeue will restore. It returns nil for a message that the customer
// already had in their mailbox, because rules leave stored mail alone.
func (q *Queue) requeued(it spool.Item) (*spool.Message, error) {
	all, err := q.cluster.Spool().TrashByID(it.ID)
	for i := range all {
		if msg := &all[i].Message; msg.Queue == it.Queue && (!it.Queue.RestoreTarget().IsMailbox() || msg.Hold != nil) {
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
	if !q.cluster.SupportsScreening() {
		return q.letOutSeparately(ctx, c)
	}
	for rest := c.Items; len(rest) > 0 && err == nil; rest = rest[len(c.Items):] {
		c.Items = nextRelease(rest)
		var out spool.ActResult
		out, err = q.letOut(ctx, c)
		total.Done, total.Missing, total.Refused = total.Done+out.Done, total.Missing+out.Missing, append(total.Refused, out.Refused...)
	}
	return total, err
}

// nextRelease returns the first items, as many as fit into one command.
func nextRelease(items []spool.ReleaseItem) []spool.ReleaseItem {
	size := 0
	for i, it := range items {
		size += len(it.PrependHeaders)
		for _, t := range it.Targets {
			size += len(t.To) * recipientBytes
		}
		if i > 0 && size > maxReleaseBytes {
			return items[:i]
		}
	}
	return items
}

func (q *Queue) letOut(ctx context.Context, c spool.ReleaseQuarantine) (spool.ActResult, error) {
	command := machine.MirroredRelease{Release: c}
	var items []spool.Item // the quarantined message of each target
	var targets []spool.Target
	for _, it := range c.Items {
		for _, made := range q.mirror().StageForRelease(ctx, it.Item, it.Targets, releasedCopies(&it)) {
			made.Target += len(targets)
			command.Copies = append(command.Copies, made)
		}
		items, targets = append(items, slices.Repeat([]spool.Item{it.Item}, len(it.Targets))...), append(targets, it.Targets...)
	}
	return q.cluster.ScreenedRelease(ctx, command, func() (rulebook.Screening, error) {
		return q.rules.ScreenStored(len(items), func(i int) (*spool.Message, error) {
			msg, err := q.quarantined(items[i])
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

// quarantined returns a message that is about to be released, or nil if it is missing or damaged, which the release reports.
func (q *Queue) quarantined(it spool.Item) (*spool.Message, error) {
	msg, ok, err := q.cluster.Spool().Message(it.Queue, it.ID)
	if rulebook.IsUndecodable(err) || err == nil && !ok {
		return nil, nil
	}
	return &msg, err
}

func releasedCopies(it *spool.ReleaseItem) []spool.Copy {
	return slices.Repeat([]spool.Copy{{PrependHeaders: it.PrependHeaders, SkipBytes: it.SkipBytes}}, len(it.Targets))
}

func (q *Queue) letOutSeparately(ctx context.Context, c spool.ReleaseQuarantine) (spool.ActResult, error) {
	done := make([]func(mail.ID) bool, len(c.Items))
	for i, it := range c.Items {
		done[i] = q.mirror().StageForLegacyRelease(ctx, it.Item, it.Targets, releasedCopies(&it))
	}
	out, err := q.cluster.ReleaseQuarantine(ctx, c)
	for i, it := range c.Items {
		if !done[i](it.Item.ID) { // without a leader each would wait for one
			break
		}
	}
	return out, err
}

// ForwardQuarantined implements api.Node.
func (q *Queue) ForwardQuarantined(ctx context.Context, c spool.ForwardQuarantined, h history.Arrival) (spool.EnqueueResult, error) {
	if !q.cluster.SupportsScreening() {
		done := q.mirror().StageForLegacyRelease(ctx, c.Item, c.Targets, c.Copies)
		out, err := q.cluster.ForwardQuarantined(ctx, c, h)
		done(out.ID)
		return out, err
	}
	msg, err := q.quarantined(c.Item)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	a, header := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: c.Targets}}, []byte(nil)
	if msg != nil {
		a.Enqueue.Envelope.From = msg.From
		if body, err := q.cluster.Spool().OpenBody(msg.Body); err == nil { // else the message has just left, or cannot be delivered either
			header, _, _ = peekHeader(body)
			body.Close()
		}
	}
	command := machine.MirroredForward{Forward: machine.ForwardQuarantined{Release: c, History: h}, Copies: q.mirror().StageForRelease(ctx, c.Item, c.Targets, c.Copies)}
	return q.cluster.ScreenedForward(ctx, command, func() (rulebook.Screening, error) { return q.rules.ScreenAccepted(a, h, header) })
}

// Resend implements mirror.Cluster.
func (q *Queue) Resend(ctx context.Context, of catalog.MarkResent, a spool.EnqueueFiltered, body io.Reader) (spool.EnqueueResult, error) {
	if !q.cluster.SupportsScreening() {
		return q.cluster.Resend(ctx, of, a, body)
	}
	header, body, err := peekHeader(body)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	original, err := q.cluster.Mirrors().OriginalID(of.Ref, of.Copy)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	var seen history.Arrival
	if past, _ := q.cluster.History().Lookup(history.AttemptID{ID: original}, of.Ref.Login); len(past) > 0 { // else the client is no longer known
		seen.Client, seen.Helo = past[0].Client, past[0].Helo
	}
	return q.cluster.ScreenedResend(ctx, machine.Resend{Mark: of, Message: a}, body, func() (rulebook.Screening, error) { return q.rules.ScreenAccepted(a, seen, header) })
}

// Enqueue implements session.Mailboxes.
func (q *Queue) Enqueue(ctx context.Context, c spool.Enqueue, body io.Reader) (spool.EnqueueResult, error) {
	if !q.cluster.SupportsScreening() {
		return q.cluster.Enqueue(ctx, c, body)
	}
	header, body, err := peekHeader(body)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	return q.cluster.ScreenedEnqueue(ctx, c, body, func() (rulebook.Screening, error) {
		return q.rules.ScreenAccepted(spool.EnqueueFiltered{Enqueue: c}, history.Arrival{}, header)
	})
}

// peekHeader returns the beginning of a message, which includes its header, and a reader of the whole message.
func peekHeader(body io.Reader) (header []byte, whole io.Reader, err error) {
	if header, err = io.ReadAll(io.LimitReader(body, mimeparse.MaxHeaderBytes)); err != nil {
		err = fmt.Errorf("read the message: %w", err)
	}
	return header, io.MultiReader(bytes.NewReader(header), body), err
}
