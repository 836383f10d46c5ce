package cluster

import (
	"context"
	"errors"
	"io"

	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/spool"
)

// Commands that put mail into queues together with its rule holds and mirror copies; see machine.Screened.

// Screen matches the mail of a command against the rules that this node has applied.
type Screen func() (rulebook.Screening, error)

// maxScreenings bounds how often one command is proposed. Each retry means that another rule has been added.
const maxScreenings = rulebook.MaxRules + 1

// Screens reports whether all members support the screened commands.
func (n *proposer) Screens() bool { return n.all(machine.Screened[spool.Act]{}) }

// proposeScreened proposes a command, and repeats that if a new rule was committed ahead of it. The rejection arrives
// when this node has applied the command, and therefore also that rule.
func proposeScreened[R, C any](ctx context.Context, n *proposer, c C, beside []byte, screen Screen) (out R, err error) {
	for range maxScreenings {
		command := machine.Screened[C]{Command: c}
		if command.Rules, err = screen(); err != nil {
			break
		}
		if out, err = propose[R](ctx, n, command, beside); !errors.Is(err, rulebook.ErrStale) {
			break
		}
	}
	return out, err
}

// ScreenedResend is Resend with rule holds.
func (n *proposer) ScreenedResend(ctx context.Context, c machine.Resend, body io.Reader, screen Screen) (spool.Enqueued, error) {
	return n.withBody(ctx, c.Message.Enqueue, body, func(m spool.Enqueue, beside []byte) (spool.Enqueued, error) {
		c.Message.Enqueue = m
		return proposeScreened[spool.Enqueued](ctx, n, c, beside, screen)
	})
}

// ScreenedEnqueue is Enqueue with rule holds.
func (n *proposer) ScreenedEnqueue(ctx context.Context, c spool.Enqueue, body io.Reader, screen Screen) (spool.Enqueued, error) {
	return n.withBody(ctx, c, body, func(m spool.Enqueue, beside []byte) (spool.Enqueued, error) {
		return proposeScreened[spool.Enqueued](ctx, n, m, beside, screen)
	})
}

// ScreenedRequeue is Act for spool.ActRequeue, with rule holds.
func (n *proposer) ScreenedRequeue(ctx context.Context, c spool.Act, screen Screen) (spool.Acted, error) {
	return proposeScreened[spool.Acted](ctx, n, c, nil, screen)
}

// ScreenedLetOut is LetOut with rule holds and mirror copies.
func (n *proposer) ScreenedLetOut(ctx context.Context, c machine.MirroredLetOut, screen Screen) (spool.Acted, error) {
	return proposeScreened[spool.Acted](ctx, n, c, nil, screen)
}

// ScreenedSendOn is SendOn with rule holds and mirror copies.
func (n *proposer) ScreenedSendOn(ctx context.Context, c machine.MirroredSendOn, screen Screen) (spool.Enqueued, error) {
	return proposeScreened[spool.Enqueued](ctx, n, c, nil, screen)
}
