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
	router *routeCache // routes, or else those of an outbound queue whose domain is now hosted; may be nil
	survey

	// For an outbound queue.
	sourceIP func(*spool.Sender) smtpclient.SourceIP // see Request.SourceIP
	hops     SmarthostRules                          // the rules for the queue's domain
	dir      Directory                               // for the rules that name accounts
}

// routeKey identifies the mail that can share a connection.
type routeKey struct {
	route      accountRoute        // set if routing.router is not nil
	hop        NextHop             // set for an outbound queue
	source     smtpclient.SourceIP // set for direct outbound mail if routing.sourceIP is not nil
	requireTLS bool                // REQUIRETLS mail may need another MX host than the rest of the queue
}

// routePlan is the route of one attempt.
type routePlan struct {
	*routing
	routeKey
}

// planRoutes prepares s.routing. An outbound queue whose domain has been added to an account uses that account's
// routes. The domain's MX records point to this server, so following them would bounce the mail.
func (s *Session) planRoutes() (err error) {
	r := &s.routing
	if !s.queue.IsOutbound() {
		r.routes, err = s.deps.Cache.routeCache(s.deps.Directory, s.queue.Login())
		r.router = r.routes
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
	r.isSplit = r.hops.IsSplit()
	r.isMixed = r.isSplit
	d, err := s.deps.Directory.DomainFor(s.queue.Domain())
	if err != nil || d == nil {
		return nil // target repeats the lookup and reports the error
	}
	if r.router, err = newRouteCache(s.deps.Directory, d.Login); err == nil {
		r.router.isOutbound = true
		r.router.forwards = s.deps.Forwards
	}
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
	if r.routes == nil {
		key = routeKey{hop: r.hops.nextHop(r.dir, m), requireTLS: m.TLS == mail.TLSRequired}
		if r.sourceIP != nil && key.hop.IsDirect() {
			key.source = r.sourceIP(m.Sender)
		}
	}
	if r.router != nil {
		key.route, err = r.router.lookup(to, m.Arrived)
	}
	if r.usesATRN() && r.atrn.includes(r.router.dir, to, key.route) {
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
	switch r := a.plan.router; {
	case !a.queue.IsOutbound():
		return routeTarget(a.queue.Login(), a.plan.route)
	case r != nil && r.account != nil:
		return routeTarget(r.account.Login, a.plan.route)
	}
	if d, err := a.deps.Directory.DomainFor(a.queue.Domain()); err != nil || d != nil {
		a.feedback.hosted = true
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
		if connErr == nil {
			connErr = a.checkImplicitMX(t)
		}
	})
	return t, connErr
}
