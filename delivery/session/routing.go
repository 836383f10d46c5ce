package session

import (
	"cmp"
	"context"
	"errors"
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
	sourceIP func(*spool.Sender) smtpclient.SourceIP // see Deps.SourceIP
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

// path is the route of one attempt.
type path struct {
	*routing
	routeKey
}

// planRoutes prepares s.routing.
func (s *Session) planRoutes() (err error) {
	r := &s.routing
	if !s.queue.IsOutbound() {
		r.routes, err = s.Cache.routeCache(s.Directory, s.queue.Login())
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
	r.hosted, _ = s.Directory.DomainFor(s.queue.Domain()) // resolve repeats the lookup and reports an error
	r.isSplit = r.hops.IsSplit() || r.hosted != nil
	r.isMixed = r.isSplit
	if r.hosted == nil {
		return nil
	}
	protocol, err := s.Protocol()
	r.followsMX = protocol >= spool.FollowMXVersion
	return err
}

func (s *Session) resolveNextHops() SmarthostRules {
	if slices.ContainsFunc(s.Smarthosts, func(r SmarthostRule) bool { return len(r.MX) > 0 }) {
		defer s.BeginDial(s.req.Cause, s.markCongested)()
	}
	ctx, cancel := context.WithTimeout(s.control.dialCtx, s.cfg.ConnectTimeout)
	defer cancel()
	return s.Smarthosts.Resolve(ctx, s.smtp.Host.DNS, s.queue.Domain())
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

// resolve returns the servers of the attempt's route.
func (e *env) resolve() (smtpclient.Target, *smtpclient.ConnectError) {
	if !e.queue.IsOutbound() {
		return routeTarget(e.queue.Login(), e.path.route)
	}
	d, err := e.Directory.DomainFor(e.queue.Domain())
	isNew := d != nil && e.path.hosted == nil
	if err != nil || isNew {
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: cmp.Or(err, errors.New("the domain was just added to an account"))}
	}
	return e.outboundTarget()
}

// outboundTarget returns the servers for an outbound queue.
func (e *env) outboundTarget() (t smtpclient.Target, connErr *smtpclient.ConnectError) {
	switch {
	case e.path.hop.IsDirect() && e.req.SkipReason != "":
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: &fault.Error{Info: e.req.SkipFault, Err: errors.New(e.req.SkipReason)}}
	case e.path.hop.Route.Host != "" && e.path.requireTLS: // RFC 8689 section 4.2.1
		r := mail.Reply{Code: 550, Status: mail.Status{5, 7, 30}, Text: "REQUIRETLS cannot be guaranteed because this message must be sent through a smarthost"}
		return smtpclient.Target{}, &smtpclient.ConnectError{AppliesToAll: true, Reply: r, Err: errors.New(r.Text)}
	}
	e.trackDial(func() {
		t, connErr = e.path.hop.Target(e.control.dialCtx, &e.client, e.cfg.OutboundPort, e.queue.Domain())
		switch {
		case connErr != nil:
		case e.path.hosted != nil && t.Outbound && !t.FromMX: // a server at the domain's own address is usually a website's
			connErr = &smtpclient.ConnectError{Err: errors.New("the domain has no MX record")}
		default:
			connErr = e.checkImplicitMX(t)
		}
	})
	return t, connErr
}
