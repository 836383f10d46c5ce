// Package queues serves the API for queues (Handler), messages (MessageHandler), actions on messages (ActionHandler),
// the quarantine and delivery suspensions. Other API packages read queues through Search and Summarizer.
package queues

import (
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	command.Proposer
	// Act applies an action, waiting a limited time for messages that may be in transit. If some are still busy, it
	// returns them in ActResult.Busy together with an error.
	Act(context.Context, spool.Act) (spool.ActResult, error)
	HoldQueue(context.Context, spool.HoldQueue) error
	Suspend(context.Context, spool.Suspend) error
	ReleaseQuarantine(context.Context, spool.ReleaseQuarantine) (spool.ActResult, error)
	ForwardQuarantined(context.Context, spool.ForwardQuarantined, history.Arrival) (spool.EnqueueResult, error)
	Spool() spool.Reader
	Folders() folders.Reader
	Lists() lists.Reader
	Policy() policy.Reader
	Directory() directory.Reader
	Quota() quota.Reader
	History() history.Reader
	Settings() (spool.Settings, directory.Limits)
	Now() mail.Time // cluster time, for comparison with stored timestamps
}

// Forwarder is the part of sending.Forwarder that this package uses.
type Forwarder interface {
	ReleaseTargets(m *spool.Message, r *spool.Recipient, localCopy spool.Copy, content policy.Message) ([]spool.Target, []spool.Copy, history.Forward, error)
}

// Filter is the part of filtering.Filter that this package uses.
type Filter interface {
	Train(context.Context, policy.TrainRequest, policy.Message) error
}
