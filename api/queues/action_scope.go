package queues

import (
	"cmp"
	"slices"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// actionScope decides which kinds of mail an action applies to: queued, stored in a mailbox, removed by
// an operator, or deleted by a customer.
type actionScope struct {
	action      spool.Action
	onlyDeleted bool // the request asks for mail that customers have deleted

	includeMailboxes bool // see namesMailbox
	namesSender      bool // see namesSender

	// These narrow a selection by ID.
	onlyState  string                        // wire.StateQueued or wire.StateMailbox, if the filter has no other condition
	onlyQueues map[mail.ID][]spool.QueueName // see parseRefs

	isRescan      bool // action is 0
	formerAccount bool // a requeue may restore the mail of a former account into the account that has its login now
}

func newActionScope(c endpoint.Caller, req *wire.Action) (actionScope, error) {
	state := ""
	if req.Filter != nil {
		state = req.Filter.State
	}
	scope := actionScope{action: actionsByName[req.Action], onlyDeleted: req.Deleted || state == wire.StateDeleted, formerAccount: req.FormerAccount}
	scope.isRescan = req.Action == rescanAction
	scope.includeMailboxes = namesMailbox(req)
	scope.namesSender = namesSender(req)
	narrowsIDs := state == wire.StateQueued || state == wire.StateMailbox
	if narrowsIDs && *req.Filter == (wire.Filter{State: state}) {
		scope.onlyState = state
	}
	switch {
	case scope.formerAccount && !c.CanSeeDeleted():
		return scope, mail.Fail(mail.Denied, "only the provider can restore the mail of a former account")
	case scope.formerAccount && scope.action != spool.ActRequeue:
		return scope, mail.Fail(mail.Invalid, "former_account applies only to requeue")
	case !scope.onlyDeleted:
	case !c.CanSeeDeleted():
		return scope, deletedDeniedError()
	case !scope.action.AppliesToTrash():
		return scope, mail.Fail(mail.Invalid, "deleted mail can only be requeued or purged")
	case state != "" && state != wire.StateTrash && state != wire.StateDeleted:
		return scope, mail.Failf(mail.Invalid, "deleted cannot be combined with the state %q", state)
	}
	return scope, nil
}

// parseRefs parses the IDs of an action on quarantined or other mail. For those in the form QUEUE:ID, which select one
// copy, it records the queues in a.onlyQueues.
func (a *actionScope) parseRefs(refs []string, quarantine bool) ([]mail.ID, error) {
	a.onlyQueues = map[mail.ID][]spool.QueueName{}
	ids := slices.Clone(refs)
	for i, ref := range refs {
		if item, err := parseCursor(ref); err == nil && ref != "" && item.Queue.IsQuarantine() == quarantine {
			ids[i] = item.ID.String()
			a.onlyQueues[item.ID] = append(a.onlyQueues[item.ID], item.Queue)
		}
	}
	return parseIDs(ids)
}

// covers reports whether the action applies to a copy of a message that was named by its ID.
func (a actionScope) covers(h *Hit) bool {
	switch queues := a.onlyQueues[h.ID]; {
	case queues != nil && !slices.Contains(queues, h.Queue):
		return false
	case a.onlyState == wire.StateQueued && !isQueued(h.state):
		return false
	case a.onlyState == wire.StateMailbox && !h.Queue.IsMailbox():
		return false
	case h.state == wire.StateDeleted:
		return a.onlyDeleted || a.action == spool.ActPurge
	}
	return !a.onlyDeleted && (h.trash != nil) == a.action.AppliesToTrash()
}

// namesMailbox reports whether an action explicitly asks for the mail stored in the mailboxes that it searches.
func namesMailbox(req *wire.Action) bool {
	f := cmp.Or(req.Filter, &wire.Filter{})
	switch {
	case f.State == wire.StateMailbox, f.Folder != "":
		return true
	case f.Queue != "" || len(req.Queues) > 0: // only the named queues are searched
		return true
	case f.Rule != 0: // a rule holds only mail that the customer has not seen yet
		return true
	}
	return actionsByName[req.Action] == spool.ActRelease && req.Undo != nil // undoing a hold releases it wherever it was set
}

// skipsStored reports whether the action must skip a selected message because it is stored in a mailbox
// that was not named. It counts the message if the action would have changed it.
func (a actionScope) skipsStored(h *Hit, counts *wire.MailboxCounts) bool {
	isNamed := a.includeMailboxes || slices.Contains(a.onlyQueues[h.ID], h.Queue)
	if h.state != wire.StateMailbox || isNamed {
		return false
	}
	releasesNothing := a.action == spool.ActRelease && h.Hold == nil
	if a.action != spool.ActRetry && !a.isRescan && !releasesNothing {
		counts.SkippedMailboxes++
	}
	return true
}

// count adds a batch of messages to counts. The spool reports only how many of them it acted on, so the
// counts of a batch that partly failed are upper bounds.
func (a actionScope) count(counts *wire.MailboxCounts, items []spool.Item, done int) {
	var stored, deleted int
	for _, item := range items {
		if item.Queue.RestoreTarget().IsMailbox() && a.action != spool.ActPurge {
			stored++
		}
		if item.Queue.IsDeleted() {
			deleted++
		}
	}
	counts.Add(wire.MailboxCounts{InMailboxes: int64(min(stored, done)), Deleted: int64(min(deleted, done))})
}

// warnIfDeleted adds a warning if a requeue by ID has found nothing but deleted mail.
func (w *actionWorker) warnIfDeleted(hits []Hit) {
	for i := range hits {
		if hits[i].state == wire.StateDeleted && w.cmd.Action == spool.ActRequeue {
			w.Warn(hits[i].ID.String() + `: deleted by the customer; to restore it to the mailbox, use "bsmtpd queue requeue --deleted"`)
			return
		}
	}
}
