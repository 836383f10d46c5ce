package spool

import (
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// This file lists every function that removes a recipient's copy of an accepted message, and implements what they do
// with a copy that has failed. TestEveryRemovalIsListed compares the list with the code. The causes in quotes are
// those of "How a message ends" in doc/reference/guarantees.md.
//
// The copy is delivered, or has failed (see fail):
//
//	settleOne        a server has accepted or rejected it
//	bounce           outbound mail has expired, or an operator has bounced the message
//	bounceExpired    it has exceeded the queue lifetime of a customer's domain
//	failRefused      its account is full or gone, but another recipient has accepted the message
//
// The same transaction stores it elsewhere:
//
//	releaseOne       it is released from quarantine
//	Complete         it is released from quarantine to a forward
//	ReassignMessage  it follows its domain to another account
//
// Another copy exists, or it is removed for a named cause:
//
//	omitKeptCopies   "Forwarded without a copy"
//	RemoveCopies     "Deleted by the customer"
//	moveToTrash      "Removed by an operator" or "Expired as outbound spam"
//	expireMessage    "Expired in quarantine"
//	discardMessages  "Mailbox purged", or the destination of a move has confirmed the message
//	DropMessage      an unfinished move replaces or drops what it has copied; the source still has the message
//	HideMessage      "Damaged": a salvage lists the message
//
// A pending DSN or return holds the message until it ends:
//
//	EnqueueFiltered  the DSN is queued, or the message is returned (see ForwardReport)
//	discardDSN       "DSN impossible" or "Mailbox purged"; a forwarded copy is returned instead
//	removeFromDSNs   the copy is requeued

// failure describes why some recipients of a message have failed permanently. Each has its reply in LastReply.
type failure struct {
	cause  FailCause
	at     mail.Time // of the last attempt
	remote string    // the server that replied, if any

	toTrash  bool
	by       string // TrashEntry.By
	withheld bool   // the sender is forged, and gets no DSN
}

func (f *failure) dsnRecipient(r *Recipient) DSNRecipient {
	out := DSNRecipient{Address: r.Address, Original: r.Original, Forwarding: r.Forwarding, Action: NotifyFailed,
		Cause: f.cause, Reply: r.LastReply, Remote: f.remote, LastAttempt: f.at}
	if f.cause == FailOperator {
		out.Fault = r.LastFault
	}
	return out
}

// fail handles recipients that have failed permanently. Each gets a pending DSN if its sender is to be notified, and
// otherwise a pending return if a forward produced it. For the rest, the cause is "No DSN requested" or "Forged spam".
// The caller removes the recipients, and keeps its reference to the body.
func (txn *Txn) fail(msg *Message, failed []Recipient, f failure) error {
	if err := txn.keepFailed(msg, failed, f); err != nil || f.withheld {
		return err
	}
	var to []DSNRecipient
	for i := range failed {
		if msg.reportsFailure(&failed[i]) {
			to = append(to, f.dsnRecipient(&failed[i]))
		}
	}
	if len(to) == 0 {
		return nil
	}
	return txn.addDSN(msg, to)
}

// keepFailed puts failed recipients in the trash, and records the pending returns. The caller records the DSN.
func (txn *Txn) keepFailed(msg *Message, failed []Recipient, f failure) error {
	if len(failed) == 0 {
		return nil
	}
	if f.toTrash {
		if err := txn.trashBounced(msg, failed, f.by, f.withheld); err != nil {
			return err
		}
	}
	var unreported []DSNRecipient
	for i := range failed {
		if !msg.reportsFailure(&failed[i]) {
			unreported = append(unreported, f.dsnRecipient(&failed[i]))
		}
	}
	return txn.addReturns(newDSN(msg, unreported))
}

// reportsFailure reports whether the envelope allows a failure DSN for the recipient r.
func (m *Message) reportsFailure(r *Recipient) bool {
	isUnverified := r.Forwarding != nil && r.Forwarding.Unverified
	return !m.From.IsNull() && r.Notify.OnFailure() && !isUnverified
}

// ByQuota is the actor that bounces mail for a full account, and that evicts spam.
const ByQuota = "the quota"

// failRefused fails the recipients of a target that was refused while other targets were accepted, and releases its
// reference to the body.
func (txn *Txn) failRefused(msg *Message, refusal Refusal) error {
	if msg.Queue.IsQuarantine() || refusal == NotKept { // a quarantine refuses only if its account is gone
		return txn.releaseBody(msg.Body)
	}
	f := failure{cause: FailQuota, at: txn.Now, by: ByQuota}
	reply := mail.Reply{Code: 552, Status: mail.Status{5, 2, 2}, Text: "the mailbox is full"}
	if refusal == NoAccount {
		f.cause = FailAccount
		reply = mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: txn.Wording("the account no longer exists", "there is no such account any more")}
	}
	if txn.Since(ForwardingVersion) {
		f.toTrash = refusal == OverQuota
		f.withheld = hasForgedMark(msg.PrependHeaders)
	}
	for i := range msg.To {
		txn.setReply(&msg.To[i], reply, fault.Generated)
	}
	if err := txn.fail(msg, msg.To, f); err != nil {
		return err
	}
	return txn.releaseBody(msg.Body)
}
