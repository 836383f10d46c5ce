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
	turned *ATRN                                   // nil if the session opens its own connections
	routes *routes                                 // nil for an outbound queue
	exit   func(*spool.Sender) smtpclient.SourceIP // see Request.Exit
	passes []*pass
	head   *headPage
	feed   *feed // of the current pass
}

// pass is one route of the session, or one exit, and how far it has come.
type pass struct {
	route   accountRoute        // of an account queue
	exit    smtpclient.SourceIP // of a queue to the world, if passPlan.exit is there
	after   mail.ID             // all messages up to here were handed out
	pending bool
	failed  bool
	cut     bool // the session ended before it had handed out everything

	requireTLS bool // carries the REQUIRETLS messages of an outbound queue
}

// sameWay reports whether two passes carry the same messages.
func (p *pass) sameWay(o *pass) bool {
	return p.route == o.route && p.exit == o.exit && p.requireTLS == o.requireTLS
}

// headPage is the first page of a queue, for its first pass.
type headPage struct {
	messages []spool.Message
	more     bool
}

// discover notes that a message has a recipient in a domain.
func (pp *passPlan) discover(d mail.Domain, id mail.ID) error {
	if pp.turned != nil {
		return nil
	}
	route, err := pp.routes.of(d)
	if err == nil {
		pp.found(pass{route: route}, id)
	}
	return err
}

// found notes that a message goes a way.
func (pp *passPlan) found(way pass, id mail.ID) {
	waiting := 0
	for _, p := range pp.passes {
		if p.pending {
			waiting++
		}
		if p.sameWay(&way) {
			if !p.pending && !p.failed && id > p.after {
				p.pending, p.after = true, id-1
			}
			return
		}
	}
	// One that finds no place is found again: routes come in the order of their
	// first message, and each pass reads everything behind the first of its own.
	// So none starves behind others that are never reached.
	if waiting < maxRoutes && len(pp.passes) < maxPasses {
		way.after, way.pending = id-1, true
		pp.passes = append(pp.passes, &way)
	}
}

func (pp *passPlan) pending() *pass {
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
	if pp.exit != nil {
		p.exit = pp.exit(m.Sender)
	}
	return p
}

// since is after when a success speaks for the route at work. The queue's row knows of one
// success alone, so none speaks for a domain with a route of its own.
func (pp *passPlan) since() mail.Time {
	if pp.routes != nil && pp.feed.p.route.Route != directory.RouteOf(pp.routes.account, nil) {
		return math.MaxInt64
	}
	return pp.changed()
}

// changed is when the routes of the queue were last set.
func (pp *passPlan) changed() mail.Time {
	if pp.routes == nil {
		return 0
	}
	return pp.routes.changed()
}
