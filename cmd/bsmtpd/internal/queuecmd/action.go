package queuecmd

import (
	"context"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

// Action describes an operation on messages, such as hold or remove, and its subcommand.
type Action struct {
	Name       string // name of both the API action and the subcommand
	PastTense  string // as in "3 messages held"
	Short      string
	Long       string
	quarantine bool // applies to quarantined mail
	ExtraHelp  string
}

var (
	HoldAction    = Action{"hold", "held", "Put messages on hold", "Messages on hold are not delivered until they are released.\n" + pauseTableHelp, false, ""}
	releaseAction = Action{"release", "released", "Release messages from hold and retry them", releaseHelp, false, ""}
	RetryAction   = Action{"retry", "scheduled for immediate retry", "Retry delivery now", "Start a delivery attempt immediately, regardless of the retry schedule.\nMessages that are on hold or suspended are not retried.", false, ""}
	RequeueAction = Action{"requeue", "restored", "Restore removed or bounced messages", "Messages can be restored within spool.trash_retention (72 hours by default). They keep their\n" +
		"mailbox folder, flags, date and hold status. To list the messages that can be restored,\n" +
		"use \"bsmtpd queue list --state trash\". If a restored message fails again, a sender who has\nalready received a bounce for it does not get another.", false, ""}
	BounceAction = Action{"bounce", "bounced", "Cancel delivery and bounce messages to their senders", "\"bsmtpd queue requeue\" can restore the original messages within spool.trash_retention (72 hours\nby default), but it cannot recall the bounces that were sent.\n\n" +
		"Forwarded mail whose sender gets no bounce is returned whole to the forwarder's mailbox, even if\n" +
		"it is on hold, unless it is held for a virus. For unwanted mail, use \"bsmtpd queue remove\".", false, ""}
	RemoveAction = Action{"remove", "removed", "Remove messages from the queue without notifying their senders", "\"bsmtpd queue requeue\" restores removed messages within spool.trash_retention (72 hours by\n" +
		"default). They use disk space for that long, unless you run \"bsmtpd queue purge\".", false, ""}
	PurgeAction = Action{"purge", "purged", "Permanently delete messages from the trash to free disk space", purgeHelp, false, ""}

	rescanAction = Action{"rescan", "rescanned", "Check waiting messages for spam and viruses again", rescanHelp, false, ""}

	QuarantineReleaseAction = Action{"release", "released", "Release messages to their recipients", "Released messages are delivered as usual, to the customer's server or mailbox.", true,
		"With a customer's API token, this command cannot release mail that contains a virus, or\n" +
			"mail for a domain where the provider has run \"bsmtpd domain set DOMAIN --release off\".\n" +
			"It skips those messages and reports how many there were.\n\n" +
			"Releasing mail that was quarantined for a virus, an attachment, a failed scan or a\n" +
			"scanner's rule needs confirmation on a terminal, and never trains the classifier. For other mail,\n"}
	QuarantineRemoveAction = Action{"remove", "removed", "Remove messages from quarantine without notification", "\"bsmtpd queue requeue\" restores removed messages to the quarantine within spool.trash_retention\n(72 hours by default).", true, ""}
)

const purgeHelp = `Removed messages are purged automatically after spool.trash_retention (72 hours by default). To
list them, use "bsmtpd queue list --state trash". A purge cannot be undone.

This command also purges mail that customers have deleted by POP3, IMAP or webmail.
It never affects mail that is still in a queue, a mailbox or the quarantine, even with
ALL.

` + erasureNote + "\nSee doc/howto/personal-data.md."

// erasureNote states when purged mail is really gone.
const erasureNote = `Within two days after a message's last copy is purged, its text is gone from the disk of every
running node. The object store keeps the text for objects.purge_within (30 days by default).
Backups and versioned buckets keep it until they are pruned.`

const releaseHelp = `Only messages that are on hold individually are released and counted. A hold on their whole
queue stays, even with --account or --queue. If no message is released, the exit code is 3.

A message that is held for a virus is released only if an operator gives its ID. Other
selections skip it. To discard it, use "bsmtpd queue remove ID".

Outbound mail that is held as spam is released only by ID, with --sent-by, or with --account and
--sent. Its text is then wanted: it passes for that sender, in held and in new mail.`

const rescanHelp = `Run the classifier and clamd on mail that waits for the server of a filtered account. Spam is
tagged when it is delivered. A message with a virus is held, and its owner is notified. Nothing
bounces or is deleted. Only clamd checks mail that is on hold, in a held queue, allowlisted,
released, tagged on arrival or accepted by version 1.1.0. Outbound mail and mail in mailboxes
are never rescanned.

If a message that is held for a virus is now clean, the output names it. It stays held until
you release it by its ID.

Mail is also rescanned automatically: for spam after training, and for viruses once a day.`

// dryRunHelp returns the help text on --dry-run.
func (a Action) dryRunHelp() string {
	if a == rescanAction {
		return "scans the selected messages, but only counts the results"
	}
	return "only counts the selected messages"
}

// endpoint returns the client method that performs the action.
func (a Action) endpoint(cl *client.Client) func(context.Context, wire.Action, func(wire.Progress)) (wire.Progress, error) {
	if a.quarantine {
		return cl.ActOnQuarantine
	}
	return cl.Act
}

// queueHelp returns the help text on applying the action to whole queues, or "" if that is not supported.
func (a Action) queueHelp() string {
	switch a {
	case HoldAction:
		return "\nGive a queue name (account/jansen) to hold the whole queue, including new mail."
	case releaseAction:
		return "\nGive a queue name (account/jansen) to release a hold on the whole queue."
	case RetryAction:
		return "\nGive a queue name (account/jansen, out/example.com) to retry the whole queue."
	}
	return ""
}

// auditHelp returns the help text for --audit, or "" if the action does not undo another.
func (a Action) auditHelp() string {
	switch a {
	case RequeueAction:
		return "\n--audit NUMBER undoes an earlier remove or bounce. Find its number in \"bsmtpd audit list\"."
	case releaseAction:
		return "\n\nTo undo an earlier \"bsmtpd queue hold\", find its number in \"bsmtpd audit list\" and pass\nit to --audit. This releases the messages held by that command, including those in\nmailboxes."
	}
	return ""
}

// appliesToTrash reports whether the action applies to removed mail.
func (a Action) appliesToTrash() bool { return a == RequeueAction || a == PurgeAction }

// movesToTrash reports whether an action moves messages to the trash.
func (a Action) movesToTrash() bool { return a.Name == RemoveAction.Name || a == BounceAction }
