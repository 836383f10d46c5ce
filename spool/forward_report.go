package spool

import (
	"slices"

	"bsmtpd/mail"
)

// ForwardReport marks a PendingDSN that is for the holder of a forward instead of the sender.
type ForwardReport struct {
	Kind   ReportKind         `cbor:"1,keyasint"`
	Source mail.ForwardSource `cbor:"2,keyasint"`
}

// ReportKind is the subject of a ForwardReport. The values are stored and must not change.
type ReportKind uint8

// The kinds of ForwardReport.
const (
	// ReportReturned is for a forwarded copy that has failed without a DSN. The command that queues the report also
	// stores the message in the mailbox of the source.
	ReportReturned ReportKind = 1

	ReportNotKept ReportKind = 2 // the mailbox is too full to keep copies of forwarded mail
	ReportPaused  ReportKind = 3 // returned mail exceeds the quota, so new mail for the forward is deferred
)

// IsReturn reports whether d returns its message to the holder of a forward.
func (d *PendingDSN) IsReturn() bool { return d.Report != nil && d.Report.Kind == ReportReturned }

// FailedCopy describes the message of a return from an account's queue. It is zero for any other DSN.
func (d *PendingDSN) FailedCopy() mail.FailedCopy {
	if !d.IsReturn() || !d.Key.Queue.IsAccount() {
		return mail.FailedCopy{}
	}
	return mail.FailedCopy{Account: d.Key.Queue.Login(), To: d.To[0].Address, At: d.Created}
}

// HasForwarding reports whether a forward or a group has produced one of the recipients.
func (d *PendingDSN) HasForwarding() bool {
	return slices.ContainsFunc(d.To, func(r DSNRecipient) bool { return r.Forwarding != nil })
}

// addReturns takes a DSN that will not be sent, and records a pending return for each forward that has failed in it.
// Viruses and forged spam are not returned, and stay in the trash.
func (txn *Txn) addReturns(unsent PendingDSN) error {
	if unsent.Report != nil || unsent.HasVirus || hasForgedMark(unsent.PrependHeaders) {
		return nil
	}
	var sources []mail.ForwardSource
	bySource := map[mail.ForwardSource][]DSNRecipient{}
	for _, r := range unsent.To {
		if r.Forwarding == nil || r.Action != NotifyFailed {
			continue
		}
		for _, source := range r.Forwarding.Sources() {
			if !r.isReturnable(unsent.Key.Queue, source) {
				continue
			}
			if bySource[source] == nil {
				sources = append(sources, source)
			}
			bySource[source] = append(bySource[source], r)
		}
	}
	for _, source := range sources {
		pending := unsent
		pending.To = bySource[source]
		pending.Report = &ForwardReport{Kind: ReportReturned, Source: source}
		if err := txn.putDSN(pending); err != nil {
			return err
		}
	}
	return nil
}

// isReturnable reports whether r, which has failed in the queue q, goes back to source. A copy in the forwarder's own
// queues is like mail that is not forwarded: otherwise all that their server rejects would fill their quota.
func (r *DSNRecipient) isReturnable(q QueueName, source mail.ForwardSource) bool {
	wasDelivered := q.IsMailbox() && r.Cause == FailOperator
	isPersonal := q.IsMailbox() && source.IsDomain() // an alias domain must not give a user's mail to the owner
	return !wasDelivered && !isPersonal && q.Login() != source.Login
}

// AddForwardNotice records a pending report about the forward of the mailbox with the address to. cause is the queued
// message that has led to it.
func (txn *Txn) AddForwardNotice(report ForwardReport, to mail.Address, cause Item) error {
	msg, found, err := Reader{R: txn.Tx}.Message(cause.Queue, cause.ID)
	if err != nil || !found {
		return err
	}
	pending := newDSN(&msg, []DSNRecipient{{Address: to}})
	pending.Report = &report
	return txn.putDSN(pending)
}

// Returned returns the command that stores the message of a pending return for the address to. The new message shares
// the body, and is never forwarded or bounced.
func (d *PendingDSN) Returned(to mail.Address) EnqueueFiltered {
	target := Target{Queue: MailboxQueue(d.Report.Source.Login), To: []mail.Recipient{{Address: to, Notify: mail.NotifyNever}}}
	f := d.To[0].Forwarding
	if len(f.Rcpts) > 0 {
		target.OriginalTo = f.Rcpts[0].Address
	}
	envelope := mail.Envelope{From: f.From, UTF8: d.UTF8, EightBit: d.EightBit}
	return EnqueueFiltered{
		Enqueue: Enqueue{Envelope: envelope, Targets: []Target{target}, Size: d.Size, SharedBody: d.Body},
		Copies:  []Copy{{PrependHeaders: d.PrependHeaders, SkipBytes: d.SkipBytes}},
	}
}

// FindForwarded returns the ID of a message that may yet be returned to one of the logins, or 0 if there is none. It
// searches the outbound queues and the pending DSNs, and skips undecodable records.
func (r Reader) FindForwarded(logins []mail.Login) (id mail.ID, err error) {
	isListed := func(s mail.ForwardSource) bool { return slices.Contains(logins, s.Login) }
	isTheirs := func(f *mail.Forwarding) bool { return f != nil && slices.ContainsFunc(f.Sources(), isListed) }
	for q := range r.Queues(outboundPrefix, &err) {
		if !q.Name.IsOutbound() {
			break
		}
		var scanErr error
		for msg := range r.Messages(q.Name, 0, &scanErr) {
			if slices.ContainsFunc(msg.To, func(to Recipient) bool { return isTheirs(to.Forwarding) }) {
				return msg.ID, nil
			}
		}
		if scanErr != nil && !mail.IsUndecodable(scanErr) {
			return 0, scanErr
		}
	}
	if err != nil && !mail.IsUndecodable(err) {
		return 0, err
	}
	var scanErr error
	lower, upper := prefixRange([]byte(dsnPrefix))
	for k, v := range r.R.Scan(lower, upper, &scanErr) {
		dsn, err := decodeDSN(k, v)
		if err == nil && slices.ContainsFunc(dsn.To, func(to DSNRecipient) bool { return isTheirs(to.Forwarding) }) {
			return dsn.Key.ID, nil
		}
	}
	return 0, scanErr
}
