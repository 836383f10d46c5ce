package session

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// This file decides whether outbound mail bounces if DNS denies its domain or MX hosts. In a cluster, another node must
// agree. Otherwise the mail is deferred briefly, and the leader gives its retry to another node, as after any attempt
// that could not connect.

// The delay after a denial that no other node has confirmed doubles with each further one.
const (
	firstDenialRetry = time.Second
	maxDenialRetry   = 15 * time.Minute
)

// The statuses of such deferrals (RFC 3463 section 3.5).
var (
	denialStatus     = mail.Status{4, 4, 3} // "directory server failure"
	secondNodeStatus = mail.Status{4, 4, 4} // "unable to route"; see needsSecondNode
)

// denialProgress is what attempts have learned about their domain's presence in DNS.
type denialProgress struct {
	wasFound      bool // this node or another has found a server's address
	wasUnanswered bool // this node has denied the domain, and no other has answered
	hasDeferred   bool // mail waits for another node's attempt
}

func (p *denialProgress) add(o denialProgress) {
	p.wasFound = p.wasFound || o.wasFound
	p.wasUnanswered = p.wasUnanswered || o.wasUnanswered
}

// refusals returns the stored Refusals of an outbound queue with a new DeniedSince, or nil if that is unchanged.
func (p denialProgress) refusals(stored spool.Refusals, now mail.Time) *spool.Refusals {
	switch {
	case p.wasFound && stored.DeniedSince != 0:
		stored.DeniedSince = 0
	case !p.wasFound && p.wasUnanswered && stored.DeniedSince == 0:
		stored.DeniedSince = now
	default:
		return nil
	}
	return &stored
}

// confirmDenial asks the other nodes about the negative DNS answer behind connErr. It returns the zero Verdict if there
// is no such answer.
func (a *attempt) confirmDenial(connErr *smtpclient.ConnectError) (v domaincheck.Verdict) {
	if connErr.Denial == nil {
		return v
	}
	a.trackDial(func() { v = a.deps.Confirmer.Confirm(a.control.dialCtx, *connErr.Denial) })
	return v
}

// checkImplicitMX returns an error if t is the address of a domain for which another node finds MX records. A server
// at that address, usually a website's, would reject the mail.
func (a *attempt) checkImplicitMX(t smtpclient.Target) *smtpclient.ConnectError {
	isImplicit := t.Outbound && !t.FromMX && !strings.HasPrefix(t.Name, "[")
	if !isImplicit || !a.deps.Confirmer.HasPeers() {
		return nil
	}
	ctx, cancel := context.WithTimeout(a.control.dialCtx, a.client.ConnectTimeout)
	defer cancel()
	if _, _, err := a.client.Host.DNS.Addrs(ctx, t.Name); err != nil {
		return nil // the connection attempt reports it
	}
	v := a.deps.Confirmer.Confirm(ctx, domaincheck.Denial{Domain: a.queue.Domain(), OnlyMX: true})
	if !v.IsDisputed() {
		return nil
	}
	err := fmt.Errorf("the DNS resolver of node %s finds no MX records for %s, but node %s does", a.deps.Node, t.Name, v.FoundBy)
	return &smtpclient.ConnectError{Err: err}
}

// needsSecondNode reports whether another node must make an attempt before a reply of this node bounces j. Replies such
// as that for REQUIRETLS depend on several DNS answers, which the other nodes cannot confirm one by one.
func (a *attempt) needsSecondNode(j *job, connErr *smtpclient.ConnectError) bool {
	isDenial := connErr.Denial != nil && connErr.Reply.Status != mail.Status{5, 7, 30}
	if isDenial || !connErr.Reply.Permanent() {
		return false
	}
	isFirst := func(r spool.Recipient) bool { return !awaitsOtherNode(r) }
	return a.deps.Confirmer.HasPeers() && slices.ContainsFunc(j.to, isFirst)
}

// deferToSecondNode defers a job for which needsSecondNode is true.
func (a *attempt) deferToSecondNode(j *job, reply mail.Reply) {
	a.deferBriefly(j, secondNodeStatus, fmt.Sprintf("another node must confirm the result of node %s: %s", a.deps.Node, reply.Text))
}

// needsSecondLookup reports whether DNS denies a domain whose server had an address at the last attempt. The attempt
// then only fails, because a standalone server has no peers, and nodes may share a resolver.
func (a *attempt) needsSecondLookup(connErr *smtpclient.ConnectError) bool {
	status := connErr.Reply.Status
	isDenied := status == mail.Status{5, 1, 2} || status == mail.Status{5, 4, 4}
	return isDenied && a.state.LastRemote != "" && !a.plan.isSplit
}

// isInDoubt reports whether a verdict keeps m from bouncing. The hour without an answer begins when the queue's domain
// was first denied, but not before m arrived. It is measured in the time of the log, which all nodes share.
func (a *attempt) isInDoubt(v domaincheck.Verdict, m *spool.Message) bool {
	if !v.IsUnanswered() {
		return v.IsDisputed()
	}
	now := a.deps.AppliedTime()
	since := max(cmp.Or(a.routeSet.queue.Refusals.DeniedSince, now), m.Arrived)
	return now.Sub(since) < domaincheck.UnconfirmedLimit
}

// deferDenied defers a job that a verdict keeps from bouncing.
func (a *attempt) deferDenied(j *job, v domaincheck.Verdict) {
	others := "node " + v.FoundBy + " finds one"
	if v.IsUnanswered() {
		others = "no other node confirms that (no answer from " + strings.Join(v.Silent, ", ") + ")"
	}
	text := fmt.Sprintf("the DNS resolver of node %s finds no mail server for %s, but %s", a.deps.Node, a.queue.Domain(), others)
	a.deferBriefly(j, denialStatus, text)
}

// deferBriefly defers a job until another node's attempt.
func (a *attempt) deferBriefly(j *job, status mail.Status, text string) {
	a.status.update(func(n *progress) { n.denial.hasDeferred = true })
	reply := mail.Reply{Code: 451, Status: status, Text: smtpclient.Printable(text, spool.MaxReplyTextBytes)}
	a.results.recordLocal(j, j.localDeferrals(fault.AwaitsNode, reply))
}

// awaitsOtherNode reports whether a recipient's last result came from deferBriefly.
func awaitsOtherNode(r spool.Recipient) bool {
	return lastCause(&r) == fault.AwaitsNode
}

// denialRetryDelay returns the delay of a recipient after deferBriefly. prev is its stored record.
func denialRetryDelay(prev spool.Recipient, s *spool.Settings) time.Duration {
	if !awaitsOtherNode(prev) {
		return firstDenialRetry
	}
	last := prev.Deferral.RetryAt.Sub(prev.Deferral.At)
	return min(max(2*last, firstDenialRetry), s.OutboundRetryMax, maxDenialRetry)
}
