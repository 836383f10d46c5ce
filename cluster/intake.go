package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// StoreMessage stores new mail. It reads exactly m.Mail.Enqueue.Size bytes of body, and returns when the outcome is
// committed and applied.
//
// rescreen is called to replace m.Rules if a new rule is committed ahead of the message. It is nil for mail that is
// exempt from rules and mirrors.
func (n *proposer) StoreMessage(ctx context.Context, m intake.Message, body io.Reader, rescreen ScreenFunc) (spool.EnqueueResult, error) {
	if m.Pickup != nil {
		m.Pickup.Node = n.opts.Node
	}
	c := machine.EnqueueMirrored{
		Relayed: machine.EnqueueRelayed{Message: m.Mail, History: m.History, Submission: m.Submission},
		Pickup:  m.Pickup,
		Copies:  m.MirrorCopies,
	}
	if rescreen == nil || !n.SupportsScreening() {
		return n.storeUnscreened(ctx, c, m.Rules.Matches, body)
	}
	retry := false
	screen := func() (rulebook.Screening, error) {
		if retry {
			return rescreen()
		}
		retry = true
		return m.Rules, nil
	}
	return n.withBody(ctx, m.Mail.Enqueue, body, func(e spool.Enqueue, data [][]byte) (spool.EnqueueResult, error) {
		c.Relayed.Message.Enqueue = e
		if !n.SupportsTracing() {
			return proposeScreened[spool.EnqueueResult](ctx, n, c, data, screen)
		}
		traced := machine.EnqueueTraced{Message: c, Headers: m.History.Headers, Received: m.Mail.Received, AllOrNone: m.Mail.AllOrNone}
		if m.Forwarded != nil {
			return proposeScreened[spool.EnqueueResult](ctx, n, machine.EnqueueForwarded{Receipt: *m.Forwarded, Message: traced}, data, screen)
		}
		// If a member with an older protocol version has just appeared, attached copies are dropped and count as missed.
		if slices.ContainsFunc(c.Copies, func(c catalog.StagedCopy) bool { return c.Data != nil }) && n.SupportsAttachedCopies() {
			withCopies, data := machine.AttachCopies(traced, data...)
			return proposeScreened[spool.EnqueueResult](ctx, n, withCopies, data, screen)
		}
		return proposeScreened[spool.EnqueueResult](ctx, n, traced, data, screen)
	})
}

// storeUnscreened proposes the simplest command from before protocol version 14 that has all parts of the message.
// If a member does not support that command, the message is deferred before its body, which may be large, is read.
func (n *proposer) storeUnscreened(ctx context.Context, c machine.EnqueueMirrored, matches []rulebook.Match, body io.Reader) (spool.EnqueueResult, error) {
	var command func() any
	var kind mail.Kind
	var unsupported string
	switch {
	case len(matches) > 0:
		command = func() any { return machine.EnqueueWithRules{Message: c, Matches: matches} }
		kind, unsupported = mail.Limit, "system maintenance in progress; try again later"
	case len(c.Copies) > 0:
		command = func() any { return c }
		kind, unsupported = mail.Unavailable, "system maintenance in progress; try again later"
	case c.Pickup != nil:
		c.Relayed.History.Submitter = "" // this command does not record the submitting account in the history
		command = func() any { return machine.EnqueuePickup{Relayed: c.Relayed, Pickup: *c.Pickup} }
		kind, unsupported = mail.Unavailable, "not all nodes support local submission yet"
	case c.Relayed.Submission != nil:
		command = func() any { return c.Relayed }
		kind, unsupported = mail.Limit, "outbound mail is unavailable during a system upgrade; try again later"
	default:
		return n.storeInbound(ctx, c.Relayed.Message, c.Relayed.History, body)
	}
	if n.checkSupport(command()) != nil {
		return spool.EnqueueResult{}, mail.Fail(kind, unsupported)
	}
	return n.proposeMessage(ctx, c.Relayed.Message.Enqueue, body, func(e spool.Enqueue) any {
		c.Relayed.Message.Enqueue = e
		return command()
	})
}

// storeInbound stores a message that has none of the optional parts. While a member does not support the filter, the
// message is queued as if it had not been filtered.
func (n *proposer) storeInbound(ctx context.Context, m spool.EnqueueFiltered, arrival history.Arrival, body io.Reader) (spool.EnqueueResult, error) {
	c := machine.EnqueueFiltered{Message: m, History: arrival}
	countUsage := n.allSupport(machine.EnqueueRelayed{})
	if !countUsage && slices.ContainsFunc(m.Copies, func(c spool.Copy) bool { return c.Sender != nil }) {
		return spool.EnqueueResult{}, mail.Fail(mail.Limit, "forwarding is unavailable during a system upgrade; try again later")
	}
	if !countUsage && !n.allSupport(c) {
		plain, mapResult := c.Unfiltered()
		out, err := n.Enqueue(ctx, plain, body)
		if err != nil {
			return out, err
		}
		return mapResult(out), nil
	}
	return n.proposeMessage(ctx, c.Message.Enqueue, body, func(m spool.Enqueue) any {
		c.Message.Enqueue = m
		if countUsage {
			return machine.EnqueueRelayed{Message: c.Message, History: c.History}
		}
		return c
	})
}

// IntakeStats counts the new messages that are proposed to the log. Other work on the node uses it to detect
// whether new mail is being delayed.
type IntakeStats struct {
	Stored       uint64        // messages whose proposal has completed since startup
	TotalLatency time.Duration // their total time from proposal to result
	InFlight     int           // messages that are waiting for a result
}

// intakeCounters holds the counters behind IntakeStats. Staged chunks are not counted, because their duration
// reflects the message's size more than the node's load.
type intakeCounters struct{ stored, latency, waiting atomic.Int64 }

// begin records that count messages are being proposed. Call end when their result arrives.
func (a *intakeCounters) begin(count int64) (end func()) {
	start := time.Now()
	a.waiting.Add(count)
	return func() {
		a.latency.Add(count * int64(time.Since(start)))
		a.stored.Add(count)
		a.waiting.Add(-count)
	}
}

// IntakeStats returns the current counters.
func (n *proposer) IntakeStats() IntakeStats {
	a := &n.intakeCounts
	return IntakeStats{Stored: uint64(a.stored.Load()), TotalLatency: time.Duration(a.latency.Load()), InFlight: int(a.waiting.Load())}
}

// StageMirrorCopy stages the data of r, up to EOF, as a body. As in stage, a large body waits for a staging slot;
// small ones, which are the majority, do not. sizeHint is the expected maximum size in bytes.
func (n *proposer) StageMirrorCopy(ctx context.Context, r io.Reader, sizeHint int64) (id spool.BodyID, err error) {
	for number, last := 0, false; !last; number, sizeHint = number+1, spool.ChunkBytes {
		bufSize := spool.ChunkBytes
		if sizeHint <= smallChunkBytes {
			bufSize = smallChunkBytes
		}
		chunk := n.pool.get(bufSize)
		size, err := io.ReadFull(r, *chunk)
		if last = err == io.EOF || err == io.ErrUnexpectedEOF; err != nil && !last {
			return 0, fmt.Errorf("read the message: %w", err)
		}
		if size == 0 {
			break
		}
		if number == 0 && !last {
			select {
			case n.stagingSlots <- struct{}{}:
				defer func() { <-n.stagingSlots }()
			case <-ctx.Done():
				return 0, errors.New("too many large messages are waiting to be stored")
			}
		}
		s, err := propose[spool.StageResult](ctx, n, spool.Stage{Body: id, N: number}, (*chunk)[:size])
		if err != nil {
			return 0, err
		}
		n.pool.put(chunk)
		id = s.Body
	}
	return id, nil
}

// Resend queues the message of a mirror copy again. For its errors, see catalog.MarkResent.Apply.
func (n *proposer) Resend(ctx context.Context, mark catalog.MarkResent, a spool.EnqueueFiltered, body io.Reader) (spool.EnqueueResult, error) {
	return n.proposeMessage(ctx, a.Enqueue, body, func(m spool.Enqueue) any {
		a.Enqueue = m
		return machine.Resend{Mark: mark, Message: a}
	})
}

// Commands that put mail into queues together with its rule holds and mirror copies; see machine.Screened.

// ScreenFunc matches the mail of a command against the rules that this node has applied.
type ScreenFunc func() (rulebook.Screening, error)

// maxScreenings bounds how often one command is proposed. Each retry means that another rule has been added.
const maxScreenings = rulebook.MaxRules + 1

// proposeScreened proposes a command, and repeats that if a new rule was committed ahead of it. The rejection arrives
// when this node has applied the command, and therefore also that rule.
func proposeScreened[R, C any](ctx context.Context, n *proposer, c C, data [][]byte, screen ScreenFunc) (out R, err error) {
	for range maxScreenings {
		command := machine.Screened[C]{Command: c}
		if command.Rules, err = screen(); err != nil {
			break
		}
		if out, err = propose[R](ctx, n, command, data...); !errors.Is(err, rulebook.ErrStale) {
			break
		}
	}
	return out, err
}

// ScreenedResend is Resend with rule holds.
func (n *proposer) ScreenedResend(ctx context.Context, c machine.Resend, body io.Reader, screen ScreenFunc) (spool.EnqueueResult, error) {
	return n.withBody(ctx, c.Message.Enqueue, body, func(m spool.Enqueue, data [][]byte) (spool.EnqueueResult, error) {
		c.Message.Enqueue = m
		return proposeScreened[spool.EnqueueResult](ctx, n, c, data, screen)
	})
}

// ScreenedEnqueue is Enqueue with rule holds.
func (n *proposer) ScreenedEnqueue(ctx context.Context, c spool.Enqueue, body io.Reader, screen ScreenFunc) (spool.EnqueueResult, error) {
	return n.withBody(ctx, c, body, func(m spool.Enqueue, data [][]byte) (spool.EnqueueResult, error) {
		return proposeScreened[spool.EnqueueResult](ctx, n, m, data, screen)
	})
}

// ScreenedRequeue is Act for spool.ActRequeue, with rule holds.
func (n *proposer) ScreenedRequeue(ctx context.Context, c spool.Act, screen ScreenFunc) (spool.ActResult, error) {
	return proposeScreened[spool.ActResult](ctx, n, c, nil, screen)
}

// ScreenedRelease is ReleaseQuarantine with rule holds and mirror copies.
func (n *proposer) ScreenedRelease(ctx context.Context, c machine.MirroredRelease, screen ScreenFunc) (spool.ActResult, error) {
	return proposeScreened[spool.ActResult](ctx, n, c, nil, screen)
}

// ScreenedForward is ForwardQuarantined with rule holds and mirror copies.
func (n *proposer) ScreenedForward(ctx context.Context, c machine.MirroredForward, screen ScreenFunc) (spool.EnqueueResult, error) {
	return proposeScreened[spool.EnqueueResult](ctx, n, c, nil, screen)
}

// ScreenedReassign moves queued mail to a domain's new owner. It waits for an active delivery session to end.
func (n *proposer) ScreenedReassign(ctx context.Context, c machine.MirroredReassign, screen ScreenFunc) (spool.ReassignResult, error) {
	ctx, cancel := context.WithTimeout(ctx, busyTimeout)
	defer cancel()
	for {
		res, err := proposeScreened[spool.ReassignResult](ctx, n, c, nil, screen)
		if err != nil || !res.Busy {
			return res, err
		}
		if host.Sleep(ctx, busyRetry) != nil {
			return res, mail.Fail(mail.Conflict, string(c.Reassign.From)+" is still being delivered; try again, or hold that queue first")
		}
	}
}
