package session

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file holds the rule that a bounce by a customer's server needs evidence that the server works: an acceptance
// whose transaction began after the rejection. It only prevents bounces that the refusalPolicy would allow.

const (
	// faultThreshold is how many messages that are rejected in a row without evidence are the server's fault.
	faultThreshold = 3
	// maxEvidenceDelay is how soon evidence must follow that many rejections if they give no reason. A later acceptance
	// may show only that a rate limit or an outage has ended.
	maxEvidenceDelay = 5 * time.Second
)

// acceptance is how far a server has accepted a transaction for an ordinary recipient.
type acceptance uint8

const (
	acceptedNothing acceptance = iota
	acceptedProbe              // which has the null sender
	acceptedRecipient
	acceptedMessage
)

func acceptanceIn(j *job, results []spool.RecipientResult) (best acceptance) {
	for i, r := range results {
		switch {
		case r.Address.IsOffice():
		case r.Status == spool.Sent:
			return acceptedMessage
		case j.mail.Positive() && j.rcpt[i].Positive():
			best = acceptedRecipient
		}
	}
	return best
}

// neededEvidence returns the least acceptance that confirms a rejection. A probe passes a broken check of senders.
func neededEvidence(stage replyclass.Stage, reply mail.Reply) acceptance {
	switch {
	case stage != replyclass.Rcpt:
		return acceptedMessage
	case replyclass.Classify(stage, reply).Class == replyclass.Message:
		return acceptedRecipient
	}
	return acceptedProbe
}

// evidence is what a rejection needs in order to bounce, and whether it has that.
type evidence struct {
	conn   *conn
	number int64 // see attempt.failures
	at     mail.Time

	witness       mail.Address // for a rejection at RCPT, the recipient to probe; empty once that is done
	isConfirmed   bool
	needsSameConn bool // the connection was untested, so the others prove nothing about it
	isDoubted     bool // no acceptance in this attempt can confirm it
}

// needsWitnessOn reports whether a probe over c could supply the evidence.
func (e *evidence) needsWitnessOn(c *conn) bool {
	isUsable := e.conn == c || !e.needsSameConn
	return isUsable && e.witness != "" && !e.isConfirmed
}

// confirm applies an acceptance on c to the pending rejections. began is attempt.failures at the start of its
// transaction. The caller must hold serverState.mu.
func (rp *refusalPolicy) confirm(what acceptance, c *conn, began int64) {
	if what == acceptedNothing {
		return
	}
	var confirmed []*refusal
	for _, r := range rp.serverState.pending {
		isLater := r.conn == c || r.number <= began && !r.needsSameConn
		if isLater && what >= neededEvidence(r.stage, r.result.Reply) && r.server == c.server() && !r.isConfirmed && !r.isDoubted {
			confirmed = append(confirmed, r)
		}
	}
	isLate := countMessages(confirmed) >= faultThreshold && rp.now().Sub(confirmed[0].at) > maxEvidenceDelay
	for _, r := range confirmed {
		r.isDoubted = isLate && r.class() == replyclass.Unknown
		r.isConfirmed = !r.isDoubted
	}
}

func countMessages(refusals []*refusal) int {
	if len(refusals) == 0 {
		return 0
	}
	ids := map[mail.ID]bool{}
	for _, r := range refusals {
		ids[r.job.msg.ID] = true
	}
	return len(ids)
}

// witness returns the recipient whose acceptance shows that a server works for the domain of an address. That is the
// last accepted one, or else the postmaster. The caller must hold serverState.mu.
func (rp *refusalPolicy) witness(server string, to mail.Address) mail.Address {
	last := rp.serverState.accepted[serverDomain{server, to.Domain()}]
	if last == "" {
		last = rp.acceptance(to).Last
	}
	if canProbe(last) {
		return last
	}
	return postmasterOf(to.Domain())
}

// requireEvidence keeps a rejected recipient queued if its bounce lacks evidence. isIsolated means that the attempt has
// ended with fewer than faultThreshold rejections in a row, and has tried all mail.
func (rp *refusalPolicy) requireEvidence(r *refusal, isIsolated bool) {
	h := &r.result.Deferral.History
	isExcused := isIsolated && !h.NeedsEvidence && !r.isDoubted && !r.isInferred && !r.needsSameConn
	if r.isConfirmed || isExcused || rp.hasReachedLimit(r) {
		return
	}
	r.result.Status = spool.Deferred
	h.NeedsEvidence = true
}

// hasReachedLimit reports whether a recipient has been rejected for five days.
func (rp *refusalPolicy) hasReachedLimit(r *refusal) bool {
	if r.unknownUser {
		return !r.result.StartsGrace && rp.now() >= r.storedRecipient().UnknownSince.Add(EmptyDomainGrace)
	}
	return rp.isRetryExpired(&r.job.msg)
}

func (rp *refusalPolicy) hasRejectedAddress() bool {
	st := &rp.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	return len(st.rejected) > 0
}

// inferRejection judges a recipient of m by its stored rejection, if the server has just rejected the same address in
// the same way. The addressRation allows too few retries for each message of a deleted user to have its own, and that
// mail would fill the quota. So would forged spam for invented addresses, for which any address is enough.
func (rp *refusalPolicy) inferRejection(m *spool.Message, to *spool.Recipient) {
	st := &rp.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	if to.Deferral.RetryAt > rp.now() || len(st.pending) >= maxUnconfirmed/2 {
		return
	}
	r := &refusal{job: &job{msg: *m}, stage: replyclass.Rcpt, isInferred: true, decidedAt: -1}
	r.result = spool.RecipientResult{Address: to.Address, Status: spool.Failed, Reply: to.LastReply}
	fresh := st.rejected[to.Address]
	if fresh == nil && m.IsForged() && rp.isRetryExpired(m) {
		fresh = st.lastRejected
	}
	switch {
	case rp.isOverdueBounce(m, to):
		r.isDecided = true
	case fresh == nil || fresh.result.Reply.Code != to.LastReply.Code || fresh.result.Reply.Status != to.LastReply.Status:
		return
	case fresh.namesUnknownUser && to.UnknownSince != 0, rp.isRetryExpired(m) && fresh.class() == r.class():
		r.server, r.host, r.lmtp = fresh.server, fresh.host, fresh.lmtp
		r.unknownUser, r.history = fresh.unknownUser, fresh.history
		r.evidence = fresh.evidence
	default:
		return
	}
	st.pending = append(st.pending, r)
}

// isOverdueBounce reports whether only a fast retry kept a recipient from bouncing five days ago, and the working server
// has never accepted that address.
func (rp *refusalPolicy) isOverdueBounce(m *spool.Message, to *spool.Recipient) bool {
	hadEvidence := to.Deferral.Kept && !to.Deferral.History.NeedsEvidence
	return hadEvidence && rp.isRetryExpired(m) && rp.acceptsOtherMail() && !rp.acceptance(to.Address).Known
}
