package main

import (
	"fmt"
	"strings"

	"bsmtpd/api/wire"
)

// This file has what the queue commands say about mail that is stored in mailboxes.

func isMailbox(queue string) bool { return strings.HasPrefix(queue, "mailbox/") }

// mailboxHelp explains how an action treats stored and deleted mail.
func (v verb) mailboxHelp() string {
	switch v {
	case requeueVerb:
		return "\n--deleted restores mail that customers have deleted. That mail returns to their mailboxes\nand is not delivered to their servers. ALL alone does not restore it."
	case purgeVerb:
		return "\n--deleted limits the purge to mail that customers have deleted."
	}
	return `

Mail stored in customers' POP3/IMAP mailboxes is skipped, even with ALL. It is included
if you:

  - give its queue ID
  - use --queue mailbox/LOGIN or --state mailbox
  - use --rule, and that rule put the mail on hold
  - use --account, and that account is disabled or has no domains`
}

// mailboxEffect returns the part of an action's result that concerns mailboxes; empty if there is none.
func mailboxEffect(v verb, counts wire.MailboxCounts) string {
	switch {
	case v == purgeVerb && counts.Deleted > 0:
		return fmt.Sprintf("; %d of them deleted by customers", counts.Deleted)
	case counts.InMailboxes == 0:
		return ""
	case v == requeueVerb:
		return fmt.Sprintf("; %d of them into mailboxes", counts.InMailboxes)
	}
	return fmt.Sprintf("; %d of them stored in mailboxes", counts.InMailboxes)
}

// noteSkippedMailboxes says how to include the stored messages that a bulk action has skipped.
func (a *app) noteSkippedMailboxes(v verb, skipped int64) {
	if skipped > 0 && !a.json() {
		a.note("skipped %s stored in mailboxes; to %s stored mail: bsmtpd queue %[2]s --state mailbox ...", plural(skipped, "matching message"), v.name)
	}
}

// noteStoredIDs warns that a list of IDs includes stored mail, because an action that reads the list does not skip it.
func (a *app) noteStoredIDs(stored int64) {
	if stored > 0 {
		a.note("the list includes %s stored in mailboxes; an action on these IDs changes the mailboxes", plural(stored, "message"))
	}
}
