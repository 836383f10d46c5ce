package session

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// routing assigns the mail of a queue to routes.
type routing struct {
	atrn   *ATRN       // nil if the session opens its own connections
	routes *routeCache // nil for an outbound queue
	survey

	// For an outbound queue.
	sourceIP func(*spool.Sender) smtpclient.SourceIP // see Request.SourceIP
	hops     SmarthostRules                          // the rules for the queue's domain
	dir      Directory                               // for the rules that name accounts
	hosted   *directory.Domain                       // nil unless the queue's domain is a customer's
	// followsMX is set if the cluster lets mail for a hosted domain follow its MX records.
	followsMX bool
}

// routeKey identifies the mail that can share a connection.
type routeKey struct {
	route      accountRoute        // only inMailbox is set for an outbound queue
	hop        NextHop             // set for an outbound queue
	source     smtpclient.SourceIP // set for direct outbound mail if routing.sourceIP is not nil
	requireTLS bool                // REQUIRETLS mail may need another MX host than the rest of the queue
}

// routePlan is the route of one attempt.
type routePlan struct {
	*routing
	routeKey
}

// planRoutes prepares s.routing.
func (s *Session) planRoutes() (err error) {
	r := &s.routing
	if !s.queue.IsOutbound() {
		r.routes, err = s.deps.Cache.routeCache(s.deps.Directory, s.queue.Login())
		if err != nil {
			return err
		}
		r.survey = r.routes.survey()
		if r.atrn != nil && !(r.isSplit && s.servesOtherRoutes()) {
			r.survey = survey{}
		}
		return nil
	}
	r.hops = s.resolveNextHops()
	r.hosted, _ = s.deps.Directory.DomainFor(s.queue.Domain()) // target repeats the lookup and reports an error
	r.isSplit = r.hops.IsSplit() || r.hosted != nil
	r.isMixed = r.isSplit
	if r.hosted == nil {
		return nil
	}
	protocol, err := s.deps.Protocol()
	r.followsMX = protocol >= spool.FollowMXVersion
	return err
}

func (s *Session) resolveNextHops() SmarthostRules {
	if slices.ContainsFunc(s.cfg.Smarthosts, func(r SmarthostRule) bool { return len(r.MX) > 0 }) {
		defer s.deps.Slots.BeginDial(s.req.Cause, s.markCongested).Stop()
	}
	ctx, cancel := context.WithTimeout(s.control.dialCtx, s.cfg.ConnectTimeout)
	defer cancel()
	return s.cfg.Smarthosts.Resolve(ctx, s.smtp.Host.DNS, s.queue.Domain())
}

// keyFor returns the route of m for one of its recipients.
func (r *routing) keyFor(m *spool.Message, to mail.Address) (key routeKey, err error) {
	if r.hosted != nil {
		predatesDomain := m.Arrived <= r.hosted.Created // its MX hosts are about to change, or have changed
		if predatesDomain || !r.followsMX {
			return routeKey{route: accountRoute{inMailbox: true}}, nil
		}
	}
	if r.routes == nil {
		key = routeKey{hop: r.hops.nextHop(r.dir, m), requireTLS: m.TLS == mail.TLSRequired}
		if r.sourceIP != nil && key.hop.IsDirect() {
			key.source = r.sourceIP(m.Sender)
		}
		return key, nil
	}
	key.route, err = r.routes.lookup(to, m.Arrived)
	if r.usesATRN() && r.atrn.includes(r.routes.dir, to, key.route) {
		key.route = atrnRoute
	}
	return key, err
}

// routeChangedAt returns when the queue's routes last changed, or 0 for an outbound queue.
func (r *routing) routeChangedAt() mail.Time {
	if r.routes == nil {
		return 0
	}
	return r.routes.changedAt()
}

// successCutoff returns the time after which a successful delivery proves that the route works. For a domain with its
// own route the cutoff is infinite.
func (p *routePlan) successCutoff() mail.Time {
	if p.routes != nil && p.route.Route != directory.RouteOf(p.routes.account, nil) {
		return math.MaxInt64
	}
	return p.routeChangedAt()
}

// target returns the servers of the attempt's route.
func (a *attempt) target() (smtpclient.Target, *smtpclient.ConnectError) {
	if !a.queue.IsOutbound() {
		return routeTarget(a.queue.Login(), a.plan.route)
	}
	d, err := a.deps.Directory.DomainFor(a.queue.Domain())
	isNew := d != nil && a.plan.hosted == nil
	if err != nil || isNew {
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: cmp.Or(err, errors.New("the domain was just added to an account"))}
	}
	return a.outboundTarget()
}

// outboundTarget returns the servers for an outbound queue.
func (a *attempt) outboundTarget() (t smtpclient.Target, connErr *smtpclient.ConnectError) {
	switch {
	case a.plan.hop.IsDirect() && a.req.SkipReason != "":
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: &fault.Error{Info: a.req.SkipFault, Err: errors.New(a.req.SkipReason)}}
	case a.plan.hop.Route.Host != "" && a.plan.requireTLS: // RFC 8689 section 4.2.1
		r := mail.Reply{Code: 550, Status: mail.Status{5, 7, 30}, Text: "REQUIRETLS cannot be guaranteed because this message must be sent through a smarthost"}
		return smtpclient.Target{}, &smtpclient.ConnectError{AppliesToAll: true, Reply: r, Err: errors.New(r.Text)}
	}
	a.trackDial(func() {
		t, connErr = a.plan.hop.Target(a.control.dialCtx, &a.client.Client, a.cfg, a.queue.Domain())
		switch {
		case connErr != nil:
		case a.plan.hosted != nil && t.Outbound && !t.FromMX: // a server at the domain's own address is usually a website's
			connErr = &smtpclient.ConnectError{Err: errors.New("the domain has no MX record")}
		default:
			connErr = a.checkImplicitMX(t)
		}
	})
	return t, connErr
}
