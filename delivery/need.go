package delivery

import (
	"context"
	"io"
	"iter"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Spool takes a session's commands. Their errors are *mail.Error; Unavailable
// means not committed, or unknown.
type Spool interface {
	Claim(ctx context.Context, c spool.Claim) (spool.ClaimResult, error)
	TakeOver(ctx context.Context, c spool.TakeOver) (spool.ClaimResult, error)
	Settle(ctx context.Context, c spool.Settle) (spool.Settled, error)
	Finish(ctx context.Context, c spool.Finish) (spool.Finished, error)
	Blame(ctx context.Context, c spool.Blame) error
}

// Mailboxes take mail for the world whose domain has become a box here.
type Mailboxes interface {
	Enqueue(ctx context.Context, m spool.Enqueue, body io.Reader) (spool.Enqueued, error)
}

// Rows are what sessions and the planner read.
type Rows interface {
	Queue(name spool.QueueName) (spool.Queue, bool, error)
	Trouble(name spool.QueueName) (spool.Trouble, bool, error)
	Acceptance(queue spool.QueueName, to mail.Address, now mail.Time) (spool.Acceptance, error)
	Messages(queue spool.QueueName, after mail.ID, err *error) iter.Seq[spool.Message]
	Open(m *spool.Message) (io.ReadCloser, error)
	Whole(m *spool.Message) ([]byte, error) // nil: ask Open
	Due(now mail.Time, limit int) ([]spool.Due, error)
	DueAfter(after spool.Due, now mail.Time, limit int) ([]spool.Due, error)
	Suspended(queue spool.QueueName, now mail.Time) (*spool.Suspension, error)
}

var _ Rows = spool.Reader{}
