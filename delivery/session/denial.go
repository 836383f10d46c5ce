package session

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// This file decides whether outbound mail bounces if DNS denies its domain or MX hosts. In a cluster, another node must
// agree. Otherwise the mail is deferred briefly, and the leader gives its retry to another node, as after any attempt
// that could not connect.

// The statuses of such deferrals (RFC 3463 section 3.5).
var (
	denialStatus     = mail.Status{4, 4, 3} // "directory server failure"
	secondNodeStatus = mail.Status{4, 4, 4} // "unable to route"; see needsSecondNode
)

// refusals returns the stored Refusals of an outbound queue with a new DeniedSince, or nil if that is unchanged.
func (p *progress) refusals(stored spool.Refusals, now mail.Time) *spool.Refusals {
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
func (e *env) confirmDenial(connErr *smtpclient.ConnectError) (v domaincheck.Verdict) {
	if connErr.Denial == nil {
		return v
	}
	e.trackDial(func() { v = e.Confirmer.Confirm(e.control.dialCtx, *connErr.Denial) })
	return v
}

// checkImplicitMX returns an error if t is the address of a domain for which another node finds MX records. A server
// at that address, usually a website's, would reject the mail.
func (e *env) checkImplicitMX(t smtpclient.Target) *smtpclient.ConnectError {
	isImplicit := t.Outbound && !t.FromMX && !strings.HasPrefix(t.Name, "[")
	if !isImplicit || !e.Confirmer.HasPeers() {
		return nil
	}
	ctx, cancel := context.WithTimeout(e.control.dialCtx, e.client.ConnectTimeout)
	defer cancel()
	if _, _, err := e.client.Host.DNS.Addrs(ctx, t.Name); err != nil {
		return nil // the connection attempt reports it
	}
	v := e.Confirmer.Confirm(ctx, domaincheck.Denial{Domain: e.queue.Domain(), OnlyMX: true})
	if !v.IsDisputed() {
		return nil
	}
	err := fmt.Errorf("the DNS resolver of node %s finds no MX records for %s, but node %s does", e.Node, t.Name, v.FoundBy)
	return &smtpclient.ConnectError{Err: err}
}

// needsSecondNode reports whether another node must make an attempt before a reply of this node bounces mail. Replies such
// as that for REQUIRETLS depend on several DNS answers, which the other nodes cannot confirm one by one.
func (e *env) needsSecondNode(connErr *smtpclient.ConnectError) bool {
	isDenial := connErr.Denial != nil && connErr.Reply.Status != mail.Status{5, 7, 30}
	return !isDenial && connErr.Reply.Permanent() && e.Confirmer.HasPeers()
}

// needsSecondLookup reports whether DNS denies a domain whose server had an address at the last attempt. The attempt
// then only fails, because a standalone server has no peers, and nodes may share a resolver.
func (e *env) needsSecondLookup(connErr *smtpclient.ConnectError) bool {
	status := connErr.Reply.Status
	isDenied := status == mail.Status{5, 1, 2} || status == mail.Status{5, 4, 4}
	return isDenied && e.state.LastRemote != "" && !e.path.isSplit
}

// isInDoubt reports whether a verdict keeps m from bouncing. The hour without an answer begins when the queue's domain
// was first denied, but not before m arrived. It is measured in the time of the log, which all nodes share.
func (e *env) isInDoubt(v domaincheck.Verdict, m *spool.Message) bool {
	if !v.IsUnanswered() {
		return v.IsDisputed()
	}
	now := e.AppliedTime()
	since := max(cmp.Or(e.routeSet.record.Refusals.DeniedSince, now), m.Arrived)
	return now.Sub(since) < domaincheck.UnconfirmedLimit
}

// deferDenied defers a job that a verdict keeps from bouncing.
func (e *env) deferDenied(j *job, v domaincheck.Verdict) {
	others := "node " + v.FoundBy + " finds one"
	if v.IsUnanswered() {
		others = "no other node confirms that (no answer from " + strings.Join(v.Silent, ", ") + ")"
	}
	text := fmt.Sprintf("the DNS resolver of node %s finds no mail server for %s, but %s", e.Node, e.queue.Domain(), others)
	e.deferBriefly(j, denialStatus, text)
}

// deferBriefly defers a job until another node's attempt.
func (e *env) deferBriefly(j *job, status mail.Status, text string) {
	e.decide(j, resultsFor(j.to, fault.AwaitsNode, mail.Reply{Code: 451, Status: status, Text: text}))
}
