package spool

import (
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// FaultVersion is the protocol version from which records store the cause of a failure beside its text.
const FaultVersion = 25

// Fault describes the end of the queue's last attempt.
func (q *Queue) Fault() fault.Info {
	if q.LastFault.Cause == fault.None {
		return fault.LegacyInfo(q.LastReason, q.LastRemote, q.LastBanner)
	}
	return q.LastFault
}

// Fault describes the end of the route's last attempt.
func (r *RouteState) Fault() fault.Info {
	if r.LastFault.Cause == fault.None {
		return fault.LegacyInfo(r.LastReason, r.LastRemote, r.LastBanner)
	}
	return r.LastFault
}

// Fault returns the cause of LastReply. For a record without one, it recognizes only local faults.
func (r *Recipient) Fault() fault.Cause {
	if r.LastFault == fault.None {
		return fault.LegacyLocal(r.LastReply.Text)
	}
	return r.LastFault
}

// StoredFault describes LastReply. It is zero for a record without a cause.
func (r *Recipient) StoredFault() fault.Info {
	if r.LastFault == fault.None {
		return fault.Info{}
	}
	return fault.OfReply(r.LastFault, r.LastReply)
}

// Reason returns LastReply as listings show it.
func (r *Recipient) Reason() string { return r.StoredFault().Display(r.LastReply.String()) }

// EarliestBounce returns when the waiting time of a rejected recipient ends, or 0 if no rejection is recorded.
func (r *Recipient) EarliestBounce() mail.Time {
	record := r.Deferral.Rejection
	if record.First == 0 {
		return 0
	}
	return record.First.Add(record.Reason.Wait())
}

// DisplayReason returns Reason as listings show it.
func (e *TrashEntry) DisplayReason() string {
	if len(e.Bounced) == 0 || len(e.Message.To) == 0 {
		return e.Reason
	}
	return e.Message.To[0].StoredFault().Display(e.Reason)
}

// Fault describes the rejection.
func (r *Rejection) Fault() fault.Info {
	if r.Info.Cause == fault.None {
		return legacyRejection(r.Reply)
	}
	return r.Info
}

// IsLocal reports whether the server has sent no reply, so that only the text of Reply is meaningful.
func (r *Rejection) IsLocal() bool {
	info := r.Fault()
	return info.Cause.NeedsRepair() && info.ReplyClass == 0
}

// storedCause returns c, or what takes its place in an earlier protocol version.
func (txn *Txn) storedCause(c fault.Cause) fault.Cause {
	if !txn.Since(FaultVersion) {
		return fault.None
	}
	if c == fault.Generated && !txn.Since(RejectionVersion) {
		return fault.Other
	}
	return c
}

// storedInfo returns info, or the zero Info before FaultVersion.
func (txn *Txn) storedInfo(info fault.Info) fault.Info {
	if !txn.Since(FaultVersion) {
		return fault.Info{}
	}
	return info
}

// setReply records the last reply for r, and its cause.
func (txn *Txn) setReply(r *Recipient, reply mail.Reply, cause fault.Cause) {
	r.LastReply = reply
	r.LastFault = txn.storedCause(cause)
}

// ClearFaults removes the fields of FaultVersion from m.
func (m *Message) ClearFaults() {
	for i := range m.To {
		m.To[i].LastFault = fault.None
	}
}
