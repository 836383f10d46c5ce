package delivery

import (
	"context"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Spool commits the commands of the scheduler and its sessions.
type Spool interface {
	session.Spool
	TakeOver(ctx context.Context, c spool.TakeOver) (spool.ClaimResult, error)
}

// Rows is the queue state that the scheduler and its sessions read.
type Rows interface {
	session.Rows
	Due(now mail.Time, limit int) ([]spool.Due, error)
	DueAfter(after spool.Due, now mail.Time, limit int) ([]spool.Due, error)
}

var _ Rows = spool.Reader{}
