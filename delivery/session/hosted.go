package session

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/recipient"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Outbound mail for a customer's domain was accepted because the domain's MX hosts seemed to be another provider's. If
// they lead back here or do not answer, the mail is queued locally instead of bouncing.

// maxDetour is how long such mail waits for an MX host to answer.
const maxDetour = time.Hour

// detourNote ends the reason for a deferral during that wait.
const detourNote = "; the domain is also hosted here, so the mail is queued locally if no MX host answers within an hour"

// mayQueueLocally reports whether the attempt sends mail for a customer's domain to its MX hosts, and can queue it
// locally instead. REQUIRETLS is not supported for mail to customers.
func (p *path) mayQueueLocally() bool {
	return p.hosted != nil && !p.route.inMailbox && !p.requireTLS
}

// silentSince returns the spool.Deferral.SilentSince that follows for j from the attempt's failure.
func (e *env) silentSince(j *job, n *progress) mail.Time {
	switch {
	case !e.path.mayQueueLocally(), n.wasConnected, n.connectError == "":
	case !e.path.hop.IsDirect(): // the outage of a smarthost says nothing about the MX hosts
	case n.fault.IsDeferral(): // a server that defers the session is only busy
	default:
		return cmp.Or(j.to[0].Deferral.SilentSince, e.now())
	}
	return 0
}

// detourEnd returns when m stops waiting for an MX host to answer. That is well before it expires.
func (e *env) detourEnd(m *spool.Message, silentSince mail.Time) mail.Time {
	wait := min(maxDetour, e.Settings.OutboundLifetime/2)
	if m.Expires == 0 {
		return silentSince.Add(wait)
	}
	return min(silentSince.Add(wait), m.Expires.Add(-wait))
}

// hasLooped reports whether j has been sent to the domain's MX hosts before, and was submitted again. A gateway does
// that if it may relay here.
func (e *env) hasLooped(j *job) bool {
	unnamed := 0
	for _, header := range e.earlierPasses(j) {
		switch header = strings.ToLower(header); {
		case strings.Contains(header, "@"+string(e.queue.Domain())+">"):
			return true
		case !strings.Contains(header, "for <"): // it had several recipients
			unnamed++
		}
	}
	return unnamed > 1 // one may be that of mail that a customer has received and redirected
}

// earlierPasses returns the further Received headers of the node that wrote a message's first one. The node's name is
// taken from the header, because any node of a cluster may have received the message.
func (e *env) earlierPasses(j *job) []string {
	h, _ := e.readHeader(j) // prepare reports an error
	received := h.All("Received")
	byHost := func(header string) string {
		words := strings.Fields(header)
		for i := 2; i+2 < len(words); i++ { // skip "from HELO"
			if words[i] == "by" && words[i+2] == "with" {
				return words[i+1]
			}
		}
		return ""
	}
	if len(received) == 0 {
		return nil
	}
	node := byHost(received[0])
	return slices.DeleteFunc(received[1:], func(h string) bool { return node == "" || byHost(h) != node })
}

var loopDeferral = mail.Reply{Code: 451, Status: mail.Status{4, 4, 6}, Text: "the MX hosts send the mail back, and the address cannot receive mail here now"}

// queueLocally stores j for the recipients that can receive mail here, and defers the others with the given reply. If
// the MX hosts lead back here, an address that does not exist here is rejected instead.
func (e *env) queueLocally(j *job, deferral mail.Reply, loops bool) {
	local := j.part()
	for _, r := range j.to {
		res, err := e.Forwards.Resolve(r.Address)
		_, refusal := res.Admit()
		isUnknown := refusal == recipient.NotInMailboxDomain || refusal == recipient.NoMembers
		switch {
		case err == nil && refusal == "":
			local.to = append(local.to, r)
		case err == nil && isUnknown && loops:
			e.decideAll(j.part(r), mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: fmt.Sprintf("<%s>: no such mailbox", r.Address)})
		default:
			e.decideAll(j.part(r), deferral)
		}
	}
	if !e.storeLocally(local, map[spool.QueueName]int64{}) {
		e.decideAll(local, deferral)
	}
}

// mayBeHostedAgain reports whether the queue's domain was removed so recently that its inbound mail is deferred, or
// whether that is unknown. Mail whose MX hosts lead back here must then wait too.
func (e *env) mayBeHostedAgain() bool {
	if !e.queue.IsOutbound() {
		return false
	}
	dest, err := e.Directory.Lookup(mail.Address("postmaster@" + e.queue.Domain()))
	return err != nil || dest.IsDeferred(e.now())
}
