package session

import (
	"math"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// passPlan divides a queue into passes, one for each route or source address, and tracks which are pending.
type passPlan struct {
	atrn     *ATRN                                   // nil if the session opens its own connections
	routes   *routeCache                             // nil for an outbound queue
	sourceIP func(*spool.Sender) smtpclient.SourceIP // see Request.Exit
	passes   []*pass
	head     *headPage
	feeder   *feeder // of the current pass
}

// pass is one route of the session, or one exit, and how far it has come.
type pass struct {
	route       accountRoute        // of an account queue
	sourceIP    smtpclient.SourceIP // of a queue to the world, if passPlan.exit is there
	after       mail.ID             // all messages up to here were handed out
	pending     bool
	failed      bool
	interrupted bool // the session ended before it had handed out everything

	requireTLS bool // carries the REQUIRETLS messages of an outbound queue
}

// sameRoute reports whether two passes carry the same messages.
func (p *pass) sameRoute(o *pass) bool {
	return p.route == o.route && p.sourceIP == o.sourceIP && p.requireTLS == o.requireTLS
}

// headPage is the first page of a queue, for its first pass.
type headPage struct {
	messages []spool.Message
	more     bool
}

// scheduleDomain notes that a message has a recipient in a domain.
func (pp *passPlan) scheduleDomain(d mail.Domain, id mail.ID) error {
	if pp.atrn != nil {
		return nil
	}
	route, err := pp.routes.lookup(d)
	if err == nil {
		pp.schedule(pass{route: route}, id)
	}
	return err
}

// schedule notes that a message goes a way.
func (pp *passPlan) schedule(candidate pass, id mail.ID) {
	waiting := 0
	for _, p := range pp.passes {
		if p.pending {
			waiting++
		}
		if p.sameRoute(&candidate) {
			if !p.pending && !p.failed && id > p.after {
				p.pending, p.after = true, id-1
			}
			return
		}
	}
	// One that finds no place is found again: routes come in the order of their
	// first message, and each pass reads everything behind the first of its own.
	// So none starves behind others that are never reached.
	if waiting < maxPendingPasses && len(pp.passes) < maxPasses {
		candidate.after, candidate.pending = id-1, true
		pp.passes = append(pp.passes, &candidate)
	}
}

func (pp *passPlan) nextPending() *pass {
	i := slices.IndexFunc(pp.passes, func(p *pass) bool { return p.pending })
	if i < 0 {
		return nil
	}
	return pp.passes[i]
}

// outboundPass returns the pass that carries an outbound message. REQUIRETLS messages have passes
// of their own, because they may need another MX host than the rest of the queue.
func (pp *passPlan) outboundPass(m *spool.Message) pass {
	p := pass{requireTLS: m.TLS == mail.TLSRequired}
	if pp.sourceIP != nil {
		p.sourceIP = pp.sourceIP(m.Sender)
	}
	return p
}

// successCutoff is after when a success speaks for the route at work. The queue's row knows of one
// success alone, so none speaks for a domain with a route of its own.
func (pp *passPlan) successCutoff() mail.Time {
	if pp.routes != nil && pp.feeder.pass.route.Route != directory.RouteOf(pp.routes.account, nil) {
		return math.MaxInt64
	}
	return pp.routeChangedAt()
}

// routeChangedAt is when the routes of the queue were last set.
func (pp *passPlan) routeChangedAt() mail.Time {
	if pp.routes == nil {
		return 0
	}
	return pp.routes.changedAt()
}
