package session

import (
	"cmp"
	"net/netip"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass/providers"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// SourceBlock reports that a receiver has blocked one of this node's source IPs.
type SourceBlock struct {
	Source   netip.Addr // source IP of the rejected connection
	Receiver string     // the provider's name in providers.Table, or else the server's hostname
	Reason   string     // the receiver's reply
}

// blocklistRetryPeriod is how long mail is retried after a rejection that cites a blocklist entry for the source
// IP. This leaves time for another IP in relay.pool to take over, or for the operator to get the IP delisted. Any
// server can send such a reply, so the IP itself is judged only by querying the blocklists.
const blocklistRetryPeriod = 24 * time.Hour

// applyReplyRules applies the provider rule that matches a negative reply (see package providers).
func (a *attempt) applyReplyRules(c *conn, j *job, r *plan.Reply) {
	action := a.applyThrottling(c.Host, c.Local, r.Reply)
	if action.Spam {
		a.reportSpam(c, j, r)
	}
	// A blocked source IP is not the message's fault, so the message is deferred until the operator intervenes or
	// the message expires. IPv4 is tried first, so a rejection over IPv6 usually means that IPv4 failed
	// temporarily.
	triedIPv6 := action.RetryIPv4 && c.Local.Is6()
	isRecent := j.msg.Attempts == 0 || a.Now().Sub(j.msg.Arrived) < blocklistRetryPeriod
	r.HasRule, r.Defers, r.MinDelay = action != providers.Action{}, action.SourceBlocked, action.RetryAfter
	if action.Blocklisted || triedIPv6 {
		r.Defers = r.Defers || isRecent
	}
}

// applyThrottling returns the rule for a reply, and applies the parts that affect other mail: it reports a blocked source IP,
// and pauses or throttles the destination. The rules apply only to MX hosts.
func (a *attempt) applyThrottling(host string, source netip.Addr, reply mail.Reply) (action providers.Action) {
	if a.plan.Policy != plan.MX {
		return action
	}
	action = a.ReplyRules.Match(host, reply)
	reason := smtpclient.Printable(reply.String(), spool.MaxReplyTextBytes)
	if action.SourceBlocked {
		a.OnSourceBlock(SourceBlock{Source: source, Receiver: cmp.Or(a.ReplyRules.Receiver(host), host), Reason: reason})
	}
	switch f := &a.progress.feedback; {
	case action.Pause > 0:
		*f = DestFeedback{Status: DestPaused, Reason: reason, RetryAfter: action.Pause, Fault: fault.OfReply(fault.Other, reply)}
		a.control.halt()
	case f.Status == DestPaused:
	case action.Throttle, action.SourceBlocked:
		*f = DestFeedback{Status: DestThrottled, Reason: reason}
	}
	return action
}

// responsibleServer returns the customer's server that is responsible for m. ok is false for forwarded mail and
// bounces, because the customer chose neither their content nor their recipients.
func (e *env) responsibleServer(m *spool.Message) (server relay.Client, ok bool) {
	if m.Sender == nil || m.Sender.Forwarded || m.From.IsNull() {
		return server, false
	}
	if a, _ := e.Directory.Account(m.Sender.Login); a.LocalAfter(m.Arrived) { // sent by a former account with this login
		return server, false
	}
	return relay.Client{Login: m.Sender.Login, Server: m.Sender.Server}, true
}

// reportSpam records a spam rejection as abuse evidence against the sending customer's server. A transaction counts once,
// however many recipients it has, because the receiver has judged the message only once.
func (e *env) reportSpam(c *conn, j *job, r *plan.Reply) {
	sender, ok := e.responsibleServer(&j.msg)
	if !ok {
		return
	}
	e.reportFailure(sender, relay.RejectedAsSpam, &j.msg, r.To)
	if j.spamReported {
		return
	}
	j.spamReported = true
	reply := r.Reply
	if j.msg.HasForwarding() { // the text can name a private destination
		reply.Text = ""
	}
	if e.ReplyRules.Receiver(c.Host) != "" || e.AllowsComplaint(sender, c.Remote.Addr()) {
		e.RecordAbuse(relay.Evidence{Client: sender, Kind: relay.RejectedAsSpam, Detail: reply.String()})
	}
}

// reportUnknownUsers reports the recipients of outbound mail that bounce because they do not exist.
func (e *env) reportUnknownUsers(m *spool.Message, unknown []mail.Address) {
	if len(unknown) == 0 || !e.queue.IsOutbound() {
		return
	}
	if sender, ok := e.responsibleServer(m); ok {
		for _, to := range unknown {
			e.reportFailure(sender, relay.UnknownRecipients, m, to)
		}
	}
}

func (e *env) reportFailure(sender relay.Client, kind relay.AbuseKind, m *spool.Message, to mail.Address) {
	e.RecordFailure(relay.Failure{Client: sender, Kind: kind, Recipient: relay.CorrespondentIDOf(to), Arrived: m.Arrived})
}
