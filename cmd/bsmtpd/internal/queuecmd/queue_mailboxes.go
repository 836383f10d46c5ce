package queuecmd

import (
	"fmt"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// This file has the queue commands' help texts and warnings about mail stored in mailboxes.

func isMailbox(queue string) bool { return strings.HasPrefix(queue, "mailbox/") }

// mailboxHelp explains how an action treats stored and deleted mail.
func (a Action) mailboxHelp() string {
	switch a {
	case RequeueAction:
		return "\n--deleted restores mail that customers have deleted. That mail returns to their mailboxes\nand is not delivered to their servers. ALL alone does not restore it."
	case PurgeAction:
		return "\n--deleted limits the purge to mail that customers have deleted."
	case rescanAction:
		return ""
	}
	return `

Mail stored in customers' POP3/IMAP mailboxes is skipped, even with ALL or its ID, unless you:

  - use --queue mailbox/LOGIN, --folder or mailbox/LOGIN:ID
  - use --state mailbox, which can be combined with IDs
  - use --rule, and that rule put the mail on hold`
}

// formatMailboxCounts returns the part of an action's result that concerns mailboxes; empty if there is none.
func formatMailboxCounts(action Action, counts wire.MailboxCounts) string {
	switch {
	case action == PurgeAction && counts.Deleted > 0:
		return fmt.Sprintf("; %d of them deleted by customers", counts.Deleted)
	case counts.InMailboxes == 0:
		return ""
	case action == RequeueAction:
		return fmt.Sprintf("; %d of them into mailboxes", counts.InMailboxes)
	}
	return fmt.Sprintf("; %d of them stored in mailboxes", counts.InMailboxes)
}

// warnSkippedMailboxes says how to include the stored messages that an action has skipped.
func warnSkippedMailboxes(a *cli.App, action Action, skipped int64) {
	if skipped > 0 && !a.JSON() {
		a.Note("skipped %s stored in mailboxes; to %s stored mail: bsmtpd queue %[2]s --state mailbox ...", output.Plural(skipped, "matching message"), action.Name)
	}
}
