package filter

import (
	"context"
	"time"

	"bsmtpd/filter/learned"
	"bsmtpd/filter/probe"
	"bsmtpd/mail"
)

// Limits on learning recipients from pushes.
const (
	maxPushResults      = 1024             // queued results; more are dropped, and a later push repeats them
	maxRecentRecipients = 20_000           // size of the set of recently accepted recipients
	recentRecipientTTL  = 10 * time.Minute // how often that set is cleared
)

// pushResult is the reply of a customer's server for one recipient of a push.
type pushResult struct {
	login mail.Login
	to    mail.Address
	reply mail.Reply
}

// RecordPush updates the recipient cache with a reply from a customer's server during a push (guarantee F5). The
// reply must be a success, "no such user" for a probe with the null sender, or zero. Zero stands for a rejected message,
// whose sender may be the cause, and only makes the next mail verify the recipient again. RecordPush never blocks.
func (f *Filter) RecordPush(login mail.Login, to mail.Address, reply mail.Reply) {
	select {
	case f.pushResults <- pushResult{login, to, reply}:
	default:
	}
}

// processPushResults applies queued push results until ctx is done. It skips recently accepted recipients without
// reading the state store, because most mail goes to the same ones.
func (f *Filter) processPushResults(ctx context.Context) error {
	recent, resetAt := map[pushResult]bool{}, time.Now()
	for {
		var p pushResult
		select {
		case <-ctx.Done():
			return nil
		case p = <-f.pushResults:
		}
		if len(recent) >= maxRecentRecipients || time.Since(resetAt) > recentRecipientTTL {
			clear(recent)
			resetAt = time.Now()
		}
		accepted := p.reply.Positive()
		key := pushResult{login: p.login, to: p.to}
		if accepted && recent[key] {
			continue
		}
		if err := f.learnFromPush(p); err != nil {
			calloutRecorder{f}.logError(err)
		}
		if delete(recent, key); accepted {
			recent[key] = true
			f.verifier.ForgetRejection(p.to)
		}
	}
}

// learnFromPush records a recipient as known, unknown or unverified. Acceptance by a catch-all server is ignored,
// because it proves nothing.
func (f *Filter) learnFromPush(p pushResult) error {
	if p.reply.Permanent() {
		return f.recorder.RecordRecipient(p.login, p.to, learned.Unknown, probe.RedactReply(p.reply, p.to))
	}
	r, err := f.recorder.Recipient(p.login, p.to)
	switch accepted := p.reply.Positive(); {
	case err != nil:
		return err
	case !accepted && r.Verification.Status == learned.Known:
		return f.recorder.RecordRecipient(p.login, p.to, learned.Unverified, "")
	case !accepted, r.Listed, r.Domain.Server.Behavior == learned.CatchAll:
		return nil
	}
	return f.recorder.RecordRecipient(p.login, p.to, learned.Known, "")
}
