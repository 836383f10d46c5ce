package rejection

import (
	"strconv"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
)

const day = 24 * time.Hour

func TestDecide(t *testing.T) {
	const minute, never = time.Minute, -100 * day
	at := func(d time.Duration) mail.Time { return mail.At(time.Unix(1e9, 0).Add(d)) }
	// The first rejection is at 0, and the previous one at one minute.
	for name, c := range map[string]struct {
		earlier, reason        Reason
		now, accepted, cleared time.Duration
		confirmed, alert       bool
		bounces, restarts      bool
	}{
		"typo":                    {reason: UnknownUser, accepted: never, confirmed: true, bounces: true, restarts: true},
		"typo, unconfirmed":       {reason: UnknownUser, accepted: never, restarts: true},
		"typo, then a recovery":   {reason: UnknownUser, cleared: minute, confirmed: true, restarts: true},
		"typo, again":             {earlier: UnknownUser, reason: UnknownUser, now: 3 * minute, accepted: 2 * minute, bounces: true},
		"former user, early":      {earlier: FormerUser, reason: FormerUser, now: day - minute, accepted: 2 * minute},
		"former user":             {earlier: FormerUser, reason: FormerUser, now: day, accepted: 2 * minute, bounces: true},
		"size, first try":         {reason: Size, accepted: never, confirmed: true, restarts: true},
		"size, used connection":   {earlier: Size, reason: Size, now: minute, accepted: never},
		"size, new connection":    {earlier: Size, reason: Size, now: minute, accepted: never, confirmed: true, bounces: true},
		"client, early":           {earlier: Client, reason: Client, now: 5*day - minute, accepted: day},
		"client":                  {earlier: Client, reason: Client, now: 5 * day, accepted: day, bounces: true},
		"client, no other mail":   {earlier: Client, reason: Client, now: 50 * day, accepted: never},
		"other, early":            {earlier: Other, reason: Other, now: 19 * minute, accepted: 2 * minute},
		"other":                   {earlier: Other, reason: Other, now: 20 * minute, accepted: 2 * minute, bounces: true},
		"other, stale acceptance": {earlier: Other, reason: Other, now: day, accepted: time.Second},
		"other, after a recovery": {earlier: Other, reason: Other, now: day, accepted: 2 * minute, cleared: 2 * minute, restarts: true},
		"other, after client":     {earlier: Client, reason: Other, now: day, accepted: 2 * minute, restarts: true},
		"idle, early":             {earlier: Other, reason: Other, now: 5*day - minute, accepted: never},
		"idle":                    {earlier: Other, reason: Other, now: 5 * day, accepted: never, bounces: true},
		"idle, with an alert":     {earlier: Other, reason: Other, now: 50 * day, accepted: never, alert: true},
		"idle since, early":       {earlier: Other, reason: Other, now: 5 * day, accepted: 30 * time.Second},
		"idle since":              {earlier: Other, reason: Other, now: 5*day + minute, accepted: 30 * time.Second, bounces: true},
	} {
		facts := Case{Reason: c.reason, At: at(c.now), IsConfirmed: c.confirmed, AcceptedAt: at(c.accepted), HasAlert: c.alert}
		if c.earlier != 0 {
			facts.Earlier = Record{c.earlier, at(0), at(minute)}
		}
		if c.cleared != 0 {
			facts.ClearedAt = at(c.cleared)
		}
		want := Record{c.reason, at(0), facts.At}
		if c.restarts {
			want.First = facts.At
		}
		if bounces, got := facts.Decide(); bounces != c.bounces || got != want {
			t.Errorf("%s: bounces %t with %+v, want %t with %+v", name, bounces, got, c.bounces, want)
		}
	}
}

func TestReasonFor(t *testing.T) {
	const small, large = minSizeLimit - 1, minSizeLimit
	for _, c := range []struct {
		stage       replyclass.Stage
		reply       string
		size        int64
		wasAccepted bool
		want        Reason
	}{
		{replyclass.Rcpt, "550 5.1.1 User unknown", small, false, UnknownUser},
		{replyclass.EndOfData, "550 5.1.10 RESOLVER.ADR.RecipientNotFound", small, false, UnknownUser},
		{replyclass.Rcpt, "550 5.1.1 User unknown", small, true, FormerUser},
		{replyclass.Rcpt, "550 Mailbox unavailable", small, true, FormerUser},
		{replyclass.Rcpt, "550 Mailbox unavailable", small, false, Other},
		{replyclass.Rcpt, "550 No Such User Here; Sender verify failed", small, false, Other},
		{replyclass.Rcpt, "552 5.2.2 Mailbox full, message too large", large, true, Other},
		{replyclass.EndOfData, "552 5.2.3 Mailbox size exceeded", large, true, Other},
		{replyclass.EndOfData, "552 5.3.4 Insufficient system storage", large, true, Client},
		{replyclass.EndOfData, "552 Too much mail data", large, true, Size},
		{replyclass.EndOfData, "552 4.3.1 Session size exceeds fixed maximum session size", large, true, Size},
		{replyclass.Mail, "552 5.3.4 Message size exceeds fixed limit", small, true, Other},
		{replyclass.EndOfData, "550 5.7.1 Sender ID (PRA) Not Permitted", small, true, Client},
		{replyclass.Rcpt, "554 5.7.1 Recipient address rejected: Rate limit exceeded", small, false, Client},
		{replyclass.EndOfData, "554 5.7.1 Spam message rejected", large, true, Other},
	} {
		var reply mail.Reply
		reply.Code, _ = strconv.Atoi(c.reply[:3])
		reply.Status, reply.Text = mail.ParseStatus(c.reply[4:])
		if got := ReasonFor(replyclass.Of(c.stage, reply), c.size, c.wasAccepted); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
