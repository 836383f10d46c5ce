package delivery

import (
	"context"
	"iter"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Spool commits the commands of the scheduler and its sessions.
type Spool interface {
	command.Proposer
	session.Spool
}

// State is the queue state that the scheduler and its sessions read.
type State interface {
	session.State
	Schedule(after spool.Due, end mail.Time, err *error) iter.Seq[spool.Due]
}

var _ State = spool.Reader{}

// propose commits a command within session.CallTimeout.
func propose[R any](ctx context.Context, p command.Proposer, c command.WithResult[R]) (R, error) {
	ctx, cancel := context.WithTimeout(ctx, session.CallTimeout)
	defer cancel()
	return command.Propose(ctx, p, c)
}
