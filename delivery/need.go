package delivery

import (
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

// Rows is the queue state that the scheduler and its sessions read.
type Rows interface {
	session.Rows
	Due(now mail.Time, limit int) ([]spool.Due, error)
	DueAfter(after spool.Due, now mail.Time, limit int) ([]spool.Due, error)
}

var _ Rows = spool.Reader{}
