package session

import (
	"net/netip"
	"sync/atomic"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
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

// remoteFeedback derives throttling, blocked source addresses and spam complaints from the replies of remote servers.
type remoteFeedback struct {
	queue         spool.QueueName
	plan          *routePlan
	settings      *spool.Settings
	dir           Directory
	now           func() mail.Time
	replyRules    *providers.Table
	complaints    ComplaintLimiter
	recordAbuse   func(relay.Evidence) // may be nil
	recordFailure func(relay.Failure)  // may be nil
	onSourceBlock func(SourceBlock)    // may be nil
	status        *status
	control       *control

	peer atomic.Pointer[netip.Addr] // remote IP of the latest connection
}

// applyReplyRules applies the provider rule that matches a negative reply (see package providers). The rule may
// throttle the destination, report spam or turn rr into a deferral. It returns the minimum retry delay for the
// recipient.
func (fb *remoteFeedback) applyReplyRules(j *job, rr *spool.RecipientResult, host string) (minDelay time.Duration) {
	if rr.Status == spool.Sent || host == "" || !fb.queue.IsOutbound() || !fb.plan.hop.IsDirect() {
		return 0
	}
	m, action := &j.msg, fb.replyRules.Match(host, rr.Reply)
	fb.applyThrottling(action, host, j.source, rr.Reply)
	if action.Spam {
		fb.reportSpam(j, rr, host)
	}
	// A blocked source IP is not the message's fault, so the message is deferred until the operator intervenes or
	// the message expires. IPv4 is tried first, so a rejection over IPv6 usually means that IPv4 failed
	// temporarily.
	retry := action.Blocklisted || action.RetryIPv4 && j.source.Is6()
	if action.SourceBlocked || retry && (m.Attempts == 0 || fb.now().Sub(m.Arrived) < blocklistRetryPeriod) {
		rr.Status = spool.Deferred
	}
	return action.RetryAfter
}

// responsibleServer returns the customer's server that is responsible for m. ok is false for forwarded mail and
// bounces, because the customer chose neither their content nor their recipients.
func (fb *remoteFeedback) responsibleServer(m *spool.Message) (server relay.Client, ok bool) {
	if m.Sender == nil || m.Sender.Forwarded || m.From.IsNull() {
		return server, false
	}
	if a, _ := fb.dir.Account(m.Sender.Login); a.LocalAfter(m.Arrived) { // sent by a former account with this login
		return server, false
	}
	return relay.Client{Login: m.Sender.Login, Server: m.Sender.Server}, true
}

// reportSpam records a spam rejection as abuse evidence against the sending customer's server. A message counts once
// per attempt, however many recipients it has, because the receiver has judged it only once.
func (fb *remoteFeedback) reportSpam(j *job, rr *spool.RecipientResult, host string) {
	sender, ok := fb.responsibleServer(&j.msg)
	if !ok {
		return
	}
	fb.reportFailure(sender, relay.RejectedAsSpam, &j.msg, rr)
	if fb.recordAbuse == nil || j.spamReported {
		return
	}
	j.spamReported = true
	reply := rr.Reply
	if j.msg.HasForwarding() { // the text can name a private destination
		reply.Text = ""
	}
	if fb.replyRules.Receiver(host) != "" || fb.complaints.Allow(sender, *fb.peer.Load(), time.Now()) {
		fb.recordAbuse(relay.Evidence{Client: sender, Kind: relay.RejectedAsSpam, Detail: reply.String()})
	}
}

// reportUnknownRecipient reports a recipient of outbound mail that bounced because it does not exist.
func (fb *remoteFeedback) reportUnknownRecipient(m *spool.Message, rr *spool.RecipientResult, host string) {
	if rr.Status != spool.Failed || host == "" || !fb.queue.IsOutbound() {
		return
	}
	if !replyclass.IsUnknownUser(rr.Reply) || !replyclass.IsPerRecipient(rr.Reply) { // sender verification fails with the same codes
		return
	}
	if sender, ok := fb.responsibleServer(m); ok {
		fb.reportFailure(sender, relay.UnknownRecipients, m, rr)
	}
}

func (fb *remoteFeedback) reportFailure(sender relay.Client, kind relay.AbuseKind, m *spool.Message, rr *spool.RecipientResult) {
	if fb.recordFailure != nil {
		fb.recordFailure(relay.Failure{Client: sender, Kind: kind, Recipient: relay.CorrespondentIDOf(rr.Address), Arrived: m.Arrived})
	}
}

// applyThrottling applies the parts of action that affect other mail: it reports a blocked source IP, and pauses or
// throttles the destination. The rules do not apply to a smarthost.
func (fb *remoteFeedback) applyThrottling(action providers.Action, host string, source netip.Addr, reply mail.Reply) {
	if !fb.plan.hop.IsDirect() {
		return
	}
	reason := smtpclient.Printable(reply.String(), spool.MaxReplyTextBytes)
	if action.SourceBlocked && fb.onSourceBlock != nil {
		name := fb.replyRules.Receiver(host)
		if name == "" {
			name = host
		}
		fb.onSourceBlock(SourceBlock{Source: source, Receiver: name, Reason: reason})
	}
	switch {
	case action.Pause > 0:
		fb.status.update(func(n *progress) {
			n.feedback = DestFeedback{Status: DestPaused, Reason: reason, RetryAfter: action.Pause}
			n.feedback.Fault = fault.OfReply(fault.Other, reply)
		})
		fb.control.halt()
	case action.Throttle || action.SourceBlocked:
		fb.status.update(func(n *progress) {
			if n.feedback.Status != DestPaused {
				n.feedback = DestFeedback{Status: DestThrottled, Reason: reason}
			}
		})
	}
}
