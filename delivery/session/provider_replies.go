package session

import (
	"net/netip"
	"sync/atomic"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass/providers"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// SourceBlock is an address of ours that a receiver takes no mail from.
type SourceBlock struct {
	Source   netip.Addr // source IP of the rejected connection
	Receiver string     // its name in the table of receivers, or the name of the server
	Reason   string     // its own
}

// blocklistRetryPeriod is how long mail is tried again that is refused because a block list has our address: by
// then another address of relay.pool carries it, or the operator has seen to the list. Anybody can say
// such a thing, so the address itself is judged by what the lists say.
const blocklistRetryPeriod = 24 * time.Hour

// remoteFeedback derives throttling, blocked source addresses and spam complaints from the replies of remote servers.
type remoteFeedback struct {
	queue         spool.QueueName
	cfg           *Config
	settings      *spool.Settings
	dir           Directory
	now           func() mail.Time
	replyRules    *providers.Table
	complaints    ComplaintLimiter
	recordAbuse   func(relay.Evidence) // may be nil
	onSourceBlock func(SourceBlock)    // may be nil
	status        *status
	control       *control

	hosted bool                       // the domain of an outbound queue now belongs to a customer
	peer   atomic.Pointer[netip.Addr] // remote IP of the latest connection
}

// applyReplyRules does what a refusal asks for beside what becomes of the mail: see package providers. It
// gives how long the recipient's mail is to wait at least.
func (fb *remoteFeedback) applyReplyRules(j *job, rr *spool.RecipientResult, host string) (minDelay time.Duration) {
	if rr.Status == spool.Sent || host == "" || !fb.queue.IsOutbound() || fb.cfg.Smarthost != "" {
		return 0
	}
	m, action := &j.msg, fb.replyRules.Match(host, rr.Reply)
	fb.applyThrottling(action, host, j.source, rr.Reply)
	if action.Spam {
		fb.reportSpam(m, rr, host)
	}
	// What is about our address is no fault of the message: it waits until the operator has done
	// something, or for as long as any mail.
	// IPv4 is tried first, so a rejection over IPv6 usually means that IPv4 failed temporarily.
	retry := action.Blocklisted || action.RetryIPv4 && j.source.Is6()
	if action.SourceBlocked || retry && (m.Attempts == 0 || fb.now().Sub(m.Arrived) < blocklistRetryPeriod) {
		rr.Status = spool.Deferred
	}
	return action.RetryAfter
}

// reportSpam tells whose mail was called spam. What a customer only passes on, or returns, was written by
// others: it says nothing of his server.
func (fb *remoteFeedback) reportSpam(m *spool.Message, rr *spool.RecipientResult, host string) {
	if fb.recordAbuse == nil || m.Sender == nil || m.Sender.Forwarded || m.From.IsNull() {
		return
	}
	if a, _ := fb.dir.Account(m.Sender.Login); a.CreatedAfter(m.Arrived) { // sent by a former account with this login
		return
	}
	sender := relay.Client{Login: m.Sender.Login, Server: m.Sender.Server}
	if fb.replyRules.Receiver(host) != "" || fb.complaints.Allow(sender, *fb.peer.Load(), time.Now()) {
		fb.recordAbuse(relay.Evidence{Client: sender, Kind: relay.RejectedAsSpam, Detail: rr.Reply.String()})
	}
}

// applyThrottling notes what a reply means for other mail to the same servers.
func (fb *remoteFeedback) applyThrottling(action providers.Action, host string, source netip.Addr, reply mail.Reply) {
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
