package session

import (
	"math"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// passPlan divides a queue into passes, one for each route, next hop or source address, and tracks which are pending.
type passPlan struct {
	atrn     *ATRN                                   // nil if the session opens its own connections
	routes   *routeCache                             // nil for an outbound queue
	router   *routeCache                             // routes, or else those of an outbound queue whose domain is now hosted; may be nil
	isLane   bool                                    // there is only one pass; see lanes.go
	sourceIP func(*spool.Sender) smtpclient.SourceIP // see Request.SourceIP
	passes   []*pass
	head     *headPage
	feeder   *feeder // the feeder of the current pass

	// For an outbound queue; see next_hops.go.
	hops    SmarthostRules // the rules for the queue's domain
	dir     Directory      // for the rules that name accounts
	isSplit bool           // the rules have several next hops
	hop     NextHop        // the next hop of the current pass
}

// pass is a scan of the queue that delivers the mail for one route, next hop or source IP.
type pass struct {
	route       accountRoute        // set if passPlan.router is not nil
	hop         NextHop             // set for an outbound queue
	sourceIP    smtpclient.SourceIP // set for direct outbound mail if passPlan.sourceIP is not nil
	after       mail.ID             // all messages up to this ID have been processed by the feeder
	pending     bool
	failed      bool
	interrupted bool // the pass ended before all its messages were emitted

	requireTLS bool // carries the REQUIRETLS messages of an outbound queue
}

// sameRoute reports whether two passes carry the same messages.
func (p *pass) sameRoute(o *pass) bool {
	return p.route == o.route && p.hop == o.hop && p.sourceIP == o.sourceIP && p.requireTLS == o.requireTLS
}

// headPage is the first page of a queue. It is read during planning and reused by the first pass.
type headPage struct {
	messages []spool.Message
	more     bool
}

// passFor returns the pass that carries m for one of its recipients.
func (pp *passPlan) passFor(m *spool.Message, to *spool.Recipient) (p pass, err error) {
	if pp.routes == nil {
		p = pp.outboundPass(m)
	}
	if pp.router != nil {
		p.route, err = pp.router.lookup(to.Address, m.Arrived)
	}
	if pp.atrn != nil && pp.atrn.includes(pp.router.dir, to.Address, p.route) {
		p.route = atrnRoute
	}
	return p, err
}

// schedule makes the pass for candidate's route pending, starting at message id. It does nothing if that pass is
// already pending, has failed or has processed the message.
func (pp *passPlan) schedule(candidate pass, id mail.ID) {
	if pp.atrn != nil || pp.isLane {
		return
	}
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
	// A route that exceeds the limits is rediscovered later. Routes are scheduled in the order of their first
	// message, and each pass reads all messages after its own first one. Unreachable routes therefore cannot starve
	// the others.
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
	p := pass{hop: pp.hops.nextHop(pp.dir, m), requireTLS: m.TLS == mail.TLSRequired}
	if pp.sourceIP != nil && p.hop.IsDirect() {
		p.sourceIP = pp.sourceIP(m.Sender)
	}
	return p
}

// successCutoff returns the time after which a successful delivery proves that the current route works. The queue
// record stores only one success time, so for a domain with its own route the cutoff is infinite.
func (pp *passPlan) successCutoff() mail.Time {
	if pp.routes != nil && pp.feeder.pass.route.Route != directory.RouteOf(pp.routes.account, nil) {
		return math.MaxInt64
	}
	return pp.routeChangedAt()
}

// routeChangedAt returns when the queue's routes last changed, or 0 for an outbound queue.
func (pp *passPlan) routeChangedAt() mail.Time {
	if pp.routes == nil {
		return 0
	}
	return pp.routes.changedAt()
}
