package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// StoreMessage stores a new message. It reads exactly m.Mail.Enqueue.Size bytes of body, and returns when the outcome is
// committed and applied. A large body is staged in chunks first.
//
// rescreen is called to replace m.Rules if a new rule is committed ahead of the message. It is nil for mail that is
// exempt from rules.
func (n *proposer) StoreMessage(ctx context.Context, m intake.Message, body io.Reader, rescreen ScreenFunc) (out spool.EnqueueResult, err error) {
	if m.Pickup != nil {
		m.Pickup.Node = n.opts.Node
	}
	var data [][]byte
	release := func() {}
	if e := &m.Mail.Enqueue; e.Size > spool.ChunkBytes {
		e.Staged, err = n.stage(ctx, e.Size, body)
	} else {
		e.Staged = 0
		data, release, err = n.pool.read(body, int(e.Size))
	}
	if err != nil {
		return out, err
	}
	data = m.AttachCopies(data...)
	defer n.intakeCounts.begin(1)()
	out, err = proposeScreened[spool.EnqueueResult](ctx, n, m.Rules, rescreen, data, func(rules rulebook.Screening) any {
		m.Rules = rules
		return m
	})
	if err == nil {
		release()
	}
	return out, err
}

// Enqueue is StoreMessage for a DSN or another notice from this server.
func (n *proposer) Enqueue(ctx context.Context, m spool.Enqueue, body io.Reader) (spool.EnqueueResult, error) {
	return n.StoreMessage(ctx, intake.Message{Source: intake.Notice, Mail: spool.EnqueueFiltered{Enqueue: m}}, body, nil)
}

// CheckIntake returns a temporary error if this node is behind the others, or CheckMembers fails.
// The node then proposes no new mail. The error's text is meant for SMTP clients.
func (n *proposer) CheckIntake() error {
	if err := n.CheckLag(); err != nil {
		return err
	}
	if n.CheckMembers() != nil {
		return mail.Fail(mail.Unavailable, "system maintenance in progress; try again later")
	}
	return nil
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

// ScreenFunc matches the mail of a command against the rules that this node has applied.
type ScreenFunc func() (rulebook.Screening, error)

// maxScreenings bounds how often one command is proposed. Each retry means that another rule has been added.
const maxScreenings = rulebook.MaxRules + 1

// proposeScreened proposes the payload that command builds for the matching rules. If a new rule was committed ahead of
// it, it calls rescreen, unless that is nil, and proposes again. The rejection arrives when this node has applied the
// command, and therefore also that rule.
func proposeScreened[R any](ctx context.Context, n *proposer, rules rulebook.Screening, rescreen ScreenFunc, data [][]byte, command func(rulebook.Screening) any) (out R, err error) {
	for range maxScreenings {
		if out, err = propose[R](ctx, n, command(rules), data...); rescreen == nil || !errors.Is(err, rulebook.ErrStale) {
			break
		}
		var screenErr error
		if rules, screenErr = rescreen(); screenErr != nil {
			return out, screenErr
		}
	}
	return out, err
}

// proposeReentry proposes a command that puts stored mail into other queues; see machine.Screened.
func proposeReentry[R, C any](ctx context.Context, n *proposer, c C, screen ScreenFunc) (out R, err error) {
	rules, err := screen()
	if err != nil {
		return out, err
	}
	return proposeScreened[R](ctx, n, rules, screen, nil, func(rules rulebook.Screening) any { return machine.Screened[C]{Command: c, Rules: rules} })
}

// ScreenedRequeue is Act for spool.ActRequeue, with rule holds.
func (n *proposer) ScreenedRequeue(ctx context.Context, c spool.Act, screen ScreenFunc) (spool.ActResult, error) {
	return proposeReentry[spool.ActResult](ctx, n, c, screen)
}

// ScreenedRelease releases messages from quarantines, with rule holds and mirror copies.
func (n *proposer) ScreenedRelease(ctx context.Context, c machine.MirroredRelease, screen ScreenFunc) (spool.ActResult, error) {
	return proposeReentry[spool.ActResult](ctx, n, c, screen)
}

// ScreenedForward releases a quarantined message to its recipient's forwarding addresses, with rule holds and mirror
// copies.
func (n *proposer) ScreenedForward(ctx context.Context, c machine.MirroredForward, screen ScreenFunc) (spool.EnqueueResult, error) {
	return proposeReentry[spool.EnqueueResult](ctx, n, c, screen)
}

// ScreenedReassign moves queued mail to a domain's new owner. It waits for an active delivery session to end.
func (n *proposer) ScreenedReassign(ctx context.Context, c machine.MirroredReassign, screen ScreenFunc) (spool.ReassignResult, error) {
	ctx, cancel := context.WithTimeout(ctx, busyTimeout)
	defer cancel()
	for {
		res, err := proposeReentry[spool.ReassignResult](ctx, n, c, screen)
		if err != nil || !res.Busy {
			return res, err
		}
		if host.Sleep(ctx, busyRetry) != nil {
			return res, mail.Fail(mail.Conflict, string(c.Reassign.From)+" is still being delivered; try again, or hold that queue first")
		}
	}
}
