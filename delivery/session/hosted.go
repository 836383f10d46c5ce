package session

import (
	"cmp"
	"fmt"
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
func (p *routePlan) mayQueueLocally() bool {
	return p.hosted != nil && !p.route.inMailbox && !p.requireTLS
}

// silentSince returns the spool.Deferral.SilentSince that follows for j from the attempt's failure.
func (a *attempt) silentSince(j *job) mail.Time {
	if !a.plan.mayQueueLocally() || a.feeder.connected.Load() {
		return 0
	}
	if !a.plan.hop.IsDirect() { // the outage of a smarthost says nothing about the MX hosts
		return 0
	}
	n := a.status.snapshot()
	if n.connectError == "" || n.fault.IsDeferral() { // a server that defers the session is only busy
		return 0
	}
	return cmp.Or(j.to[0].Deferral.SilentSince, a.now())
}

// detourEnd returns when m stops waiting for an MX host to answer. That is well before it expires.
func (a *attempt) detourEnd(m *spool.Message, silentSince mail.Time) mail.Time {
	wait := min(maxDetour, a.deps.Settings.OutboundLifetime/2)
	if m.Expires == 0 {
		return silentSince.Add(wait)
	}
	return min(silentSince.Add(wait), m.Expires.Add(-wait))
}

// endsDetour reports whether the attempt's failure to connect means that j is queued locally.
func (a *attempt) endsDetour(j *job, silentSince mail.Time) bool {
	if !a.plan.mayQueueLocally() || a.isHalted() || a.feeder.connected.Load() {
		return false
	}
	if a.status.snapshot().loops {
		return true
	}
	return silentSince != 0 && a.now() >= a.detourEnd(&j.msg, silentSince)
}

// hasLooped reports whether j has been sent to the domain's MX hosts before, and was submitted again. A gateway does
// that if it may relay here.
func (a *attempt) hasLooped(j *job) bool {
	r, err := a.openBody(j)
	if err != nil {
		return false // the pipeline reports it
	}
	defer r.Close()
	unnamed := 0
	for _, header := range earlierPasses(r) {
		switch header = strings.ToLower(header); {
		case strings.Contains(header, "@"+string(a.queue.Domain())+">"):
			return true
		case !strings.Contains(header, "for <"): // it had several recipients
			unnamed++
		}
	}
	return unnamed > 1 // one may be that of mail that a customer has received and redirected
}

var loopDeferral = mail.Reply{Code: 451, Status: mail.Status{4, 4, 6}, Text: "the MX hosts send the mail back, and the address cannot receive mail here now"}

// queueLocally stores j for the recipients that can receive mail here, and defers the others with the given reply. If
// the MX hosts lead back here, an address that does not exist here is rejected instead.
func (a *attempt) queueLocally(j *job, deferral mail.Reply, loops bool) {
	local := &job{msg: j.msg}
	for _, r := range j.to {
		res, err := a.deps.Forwards.Resolve(r.Address)
		_, refusal := res.Admit()
		isUnknown := refusal == recipient.NotInMailboxDomain || refusal == recipient.NoMembers
		one := &job{msg: j.msg, to: []spool.Recipient{r}}
		switch {
		case err == nil && refusal == "":
			local.to = append(local.to, r)
		case err == nil && isUnknown && loops:
			a.results.recordAll(one, mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: fmt.Sprintf("<%s>: no such mailbox", r.Address)})
		default:
			a.results.recordAll(one, deferral)
		}
	}
	if !a.storeLocally(local, map[spool.QueueName]int64{}) {
		a.results.recordAll(local, deferral)
	}
	a.watchdog.recordProgress()
}

// mayBeHostedAgain reports whether the queue's domain was removed so recently that its inbound mail is deferred, or
// whether that is unknown. Mail whose MX hosts lead back here must then wait too.
func (a *attempt) mayBeHostedAgain() bool {
	if !a.queue.IsOutbound() {
		return false
	}
	dest, err := a.deps.Directory.Lookup(mail.Address("postmaster@" + a.queue.Domain()))
	return err != nil || dest.IsDeferred(a.now())
}
