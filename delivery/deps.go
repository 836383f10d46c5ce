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

// State is the queue state that the scheduler and its sessions read.
type State interface {
	session.State
	DueAfter(after spool.Due, now mail.Time, limit int) ([]spool.Due, error)
}

var _ State = spool.Reader{}
