// Package partial restores one account, user mailbox, folder or message from a backup into the running cluster. A [Restorer] adds
// what is missing and overwrites nothing, so any restore can be repeated. See doc/design/backup.md.
//
// A restore reads the account's records from the backup (extract.go), recreates the account if it was removed
// (settings.go), compares the backup with the mail in the cluster (compare.go), and stores the missing mail
// (upload.go). It repeats that for each of the account's user mailboxes (mailboxes.go).
// The replicated commands are in cluster/machine/restore.go.
package partial

import (
	"context"
	"fmt"
	"io"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Limits of requests and results.
const (
	MaxSelected = 1000 // messages in a Request
	MaxReported = 1000 // Result.Skipped, and Result.Notes
	MaxListed   = 1000 // messages in a Listing
)

// The folder names under which mail that is in no folder is listed and selected.
const (
	QuarantineName = "(quarantine)"
	OutboundName   = "(outbound)"
)

// Cluster is the running cluster. It is implemented by cluster.Node.
type Cluster interface {
	command.Proposer
	Barrier(ctx context.Context) error
	Identity() datadir.Identity
	Now() mail.Time
	Settings() machine.Settings
	Directory() directory.Reader
	Spool() spool.Reader
	StageBody(ctx context.Context, size int64, body io.Reader) (spool.BodyID, error)
	RestoreMail(ctx context.Context, c machine.RestoreMail, data []byte) ([]mail.ID, error)
}

// Restorer restores and lists the accounts in backups. To bound its memory, it runs one restore and one listing at a
// time; further calls wait.
type Restorer struct {
	// CheckSpace returns an error if the node's disk is too full for new mail, which ends a restore. It may be nil.
	CheckSpace func() error

	cluster            Cluster
	restoring, listing semaphore
	memoryLimit        int64
}

// New returns a Restorer. A server needs only one.
func New(c Cluster) *Restorer {
	return &Restorer{cluster: c, restoring: make(semaphore, 1), listing: make(semaphore, 1), memoryLimit: maxMemoryBytes}
}

type semaphore chan struct{}

func (s semaphore) acquire(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s semaphore) release() { <-s }

// Request selects what to restore. Without Folder and Messages, that is the whole account with its user mailboxes.
type Request struct {
	Login    mail.Login // or an address of a user mailbox
	Folder   string     // includes its subfolders
	Messages []mail.ID  // as in the backup
	DryRun   bool
	By       string         // for the audit log
	Progress func(Progress) // may be nil; called on the caller's goroutine
}

// Progress is the progress of a restore. The totals are 0 while they are unknown.
type Progress struct {
	Phase                   string // "reading", "comparing" or "restoring"
	Messages, TotalMessages int
	Bytes, TotalBytes       int64
}

// Count is a number of messages and their size.
type Count struct {
	Messages int
	Bytes    int64
}

func (c *Count) add(size int64) { c.Messages, c.Bytes = c.Messages+1, c.Bytes+size }

// Result is what a restore has done, or what a dry run predicts. A dry run does not detect damaged messages.
type Result struct {
	AccountCreated   bool
	Domains, Folders int // created

	Mailboxes       int // user mailboxes that were recreated or recovered
	FailedMailboxes int // user mailboxes that could not be restored; Notes says why

	Mailbox     Count // restored to folders
	Held        Count // restored on hold
	Quarantined Count

	Present Count // not restored, because the account still has them
	Moved   int   // those of Present that are now in another folder or queue

	OverQuota, Damaged Count     // not restored
	Skipped            []Skipped // the first MaxReported of those

	Notes []string // sentences for the operator: omitted settings and next steps
}

// Complete reports whether the account now has all of the selected mail.
func (r *Result) Complete() bool {
	return r.OverQuota.Messages+r.Damaged.Messages+r.FailedMailboxes == 0
}

func (r *Result) notef(format string, args ...any) {
	switch {
	case len(r.Notes) < MaxReported-1:
		r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
	case len(r.Notes) < MaxReported:
		r.Notes = append(r.Notes, "Further notes are omitted.")
	}
}

// Skipped is a message that could not be restored.
type Skipped struct {
	ID     mail.ID
	Queue  spool.QueueName
	Folder string
	Size   int64
	Reason string
}

func (r *Result) skip(count *Count, s Skipped) {
	if count.add(s.Size); len(r.Skipped) < MaxReported {
		r.Skipped = append(r.Skipped, s)
	}
}
