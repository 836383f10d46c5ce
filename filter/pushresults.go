package filter

import (
	"context"
	"time"

	"bsmtpd/filter/learned"
	"bsmtpd/filter/probe"
	"bsmtpd/mail"
)

// Limits of what pushes teach.
const (
	maxPushResults      = 1024             // answers that wait; what comes then is not heard, and the next push says it again
	maxRecentRecipients = 20_000           // addresses of which is known that nothing is new
	recentRecipientTTL  = 10 * time.Minute // for so long
)

// pushResult is what a customer's server said of a recipient when mail was pushed to it.
type pushResult struct {
	login mail.Login
	to    mail.Address
	reply mail.Reply
}

// RecordPush hears what a customer's server says of a recipient at a push (F5): it has taken mail for
// him, or there is no such user. It waits for nothing.
func (f *Filter) RecordPush(login mail.Login, to mail.Address, reply mail.Reply) {
	select {
	case f.pushResults <- pushResult{login, to, reply}:
	default:
	}
}

// processPushResults remembers what pushes teach. Most mail goes to the same recipients, of whom nothing is
// new: the rows are not asked about them each time.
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
		}
	}
}

// learnFromPush notes what is new of a recipient. The yes of a server that takes mail for everybody says
// nothing.
func (f *Filter) learnFromPush(p pushResult) error {
	if !p.reply.Positive() {
		return f.recorder.RecordRecipient(p.login, p.to, learned.Unknown, probe.RedactReply(p.reply, p.to))
	}
	r, err := f.recorder.Recipient(p.login, p.to)
	if err != nil || r.Listed || r.Domain.Server.Behavior == learned.CatchAll {
		return err
	}
	return f.recorder.RecordRecipient(p.login, p.to, learned.Known, "")
}
