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

// Blocked is an address of ours that a receiver takes no mail from.
type Blocked struct {
	Source   netip.Addr // source IP of the rejected connection
	Receiver string     // its name in the table of receivers, or the name of the server
	Words    string     // its own
}

// listedFor is how long mail is tried again that is refused because a block list has our address: by
// then another address of relay.pool carries it, or the operator has seen to the list. Anybody can say
// such a thing, so the address itself is judged by what the lists say.
const listedFor = 24 * time.Hour

// remoteFeedback derives throttling, blocked source addresses and spam complaints from the replies of remote servers.
type remoteFeedback struct {
	queue      spool.QueueName
	cfg        *Config
	settings   *spool.Settings
	dir        Directory
	now        func() mail.Time
	replies    *providers.Table
	complaints Complaints
	saw        func(relay.Evidence) // may be nil
	blocked    func(Blocked)        // may be nil
	status     *status
	control    *control

	ours bool                       // the domain of an outbound queue now belongs to a customer
	peer atomic.Pointer[netip.Addr] // remote IP of the latest connection
}

// reacts does what a refusal asks for beside what becomes of the mail: see package providers. It
// gives how long the recipient's mail is to wait at least.
func (fb *remoteFeedback) reacts(j *job, rr *spool.RecipientResult, host string) (later time.Duration) {
	if rr.Status == spool.Sent || host == "" || !fb.queue.IsOutbound() || fb.cfg.Smarthost != "" {
		return 0
	}
	m, r := &j.msg, fb.replies.Match(host, rr.Reply)
	fb.slows(r, host, j.source, rr.Reply)
	if r.Spam {
		fb.accuses(m, rr, host)
	}
	// What is about our address is no fault of the message: it waits until the operator has done
	// something, or for as long as any mail.
	// IPv4 is tried first, so a rejection over IPv6 usually means that IPv4 failed temporarily.
	retry := r.Blocklisted || r.RetryIPv4 && j.source.Is6()
	if r.SourceBlocked || retry && (m.Attempts == 0 || fb.now().Sub(m.Arrived) < listedFor) {
		rr.Status = spool.Deferred
	}
	return r.RetryAfter
}

// accuses tells whose mail was called spam. What a customer only passes on, or returns, was written by
// others: it says nothing of his server.
func (fb *remoteFeedback) accuses(m *spool.Message, rr *spool.RecipientResult, host string) {
	if fb.saw == nil || m.Sender == nil || m.Sender.Forwarded || m.From.IsNull() {
		return
	}
	if a, _ := fb.dir.Account(m.Sender.Login); a.CreatedAfter(m.Arrived) { // sent by a former account with this login
		return
	}
	who := relay.Client{Login: m.Sender.Login, Server: m.Sender.Server}
	if fb.replies.Receiver(host) != "" || fb.complaints.Counts(who, *fb.peer.Load(), time.Now()) {
		fb.saw(relay.Evidence{Client: who, Kind: relay.RejectedAsSpam, Detail: rr.Reply.String()})
	}
}

// slows notes what a reply means for other mail to the same servers.
func (fb *remoteFeedback) slows(r providers.Action, host string, source netip.Addr, reply mail.Reply) {
	words := smtpclient.Printable(reply.String(), spool.MaxReplyTextBytes)
	if r.SourceBlocked && fb.blocked != nil {
		name := fb.replies.Receiver(host)
		if name == "" {
			name = host
		}
		fb.blocked(Blocked{Source: source, Receiver: name, Words: words})
	}
	switch {
	case r.Pause > 0:
		fb.status.note(func(n *notes) { n.met = Met{How: Paused, Words: words, For: r.Pause} })
		fb.control.halt()
	case r.Throttle || r.SourceBlocked:
		fb.status.note(func(n *notes) {
			if n.met.How != Paused {
				n.met = Met{How: Slowed, Words: words}
			}
		})
	}
}
