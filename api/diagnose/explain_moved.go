package diagnose

import (
	"encoding/json"
	"fmt"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// moved is a change of the route after which no mail was taken. Who looks for the cause at the customer's looks at the
// wrong place then.
type moved struct {
	at       mail.Time // the last change
	by       string
	from     directory.Route // where mail went before
	taken    mail.Time       // when some was last taken there; 0: it is not known
	putsBack string          // the command
}

// maxMovedRecords bounds how much of an account's trail is read for that.
const maxMovedRecords = 200

// findMoved reads the audit for it. All routes that were tried since mail was last taken are passed over: what counts is
// where it was taken.
func (e *explaining) findMoved(domains []directory.Domain) error {
	own := len(domains) > 0 && domains[0].Route != (directory.Route{})
	t, err := e.h.Node.Directory().AccountAuditPage(e.acct, 0, maxMovedRecords)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	now := e.route
	for _, r := range t.Records {
		if r.At < e.queue.LastSuccess || r.Before == "" || r.After == "" {
			continue
		}
		var was, is directory.Route
		var back string
		switch {
		case r.Object == "account/"+string(e.acct.Login) && !own:
			var a, b directory.Account
			if json.Unmarshal([]byte(r.Before), &a) != nil || json.Unmarshal([]byte(r.After), &b) != nil {
				continue
			}
			was, is, back = directory.RouteOf(&a, nil), directory.RouteOf(&b, nil), e.accountBack(&a)
		case own && r.Object == "domain/"+string(domains[0].Name):
			var a, b directory.Domain
			if json.Unmarshal([]byte(r.Before), &a) != nil || json.Unmarshal([]byte(r.After), &b) != nil {
				continue
			}
			was, is, back = directory.RouteOf(e.acct, &a), directory.RouteOf(e.acct, &b), fmt.Sprintf("bsmtpd domain route %s %s", domains[0].Name, ownRoute(a.Route))
		}
		if was == is || was == (directory.Route{}) || is != now {
			continue
		}
		if e.moved == nil {
			e.moved = &moved{at: r.At, by: r.By}
		}
		now = was
		e.moved.from, e.moved.taken, e.moved.putsBack = was, e.queue.LastSuccess, back
	}
	switch {
	case e.moved == nil:
	case e.moved.from == e.route: // it is back
		e.moved = nil
	case !e.unreached(): // nobody knows that it is wrong
		e.moved, e.untried = nil, e.moved
	}
	return nil
}

// notTried is the finding about a new route over which no mail has gone yet: that something answers there does not say
// that it takes this customer's mail.
func (e *explaining) notTried() wire.Check {
	return endpoint.NewCheck("route", wire.Warn, fmt.Sprintf("test whether the new server accepts the customer's mail: bsmtpd account route %s %s --dry-run", e.acct.Login, ownRoute(e.acct.Route)),
		"at %s, %s changed the route from %s to %s; no mail has been sent over the new route yet", clockOf(e.untried.at), e.untried.by, e.untried.from, e.route)
}

// accountBack is the command that has mail go where it went with the account as it was. Where it went to his address
// there is no route to give: one that names the address would stay when he gets another.
func (e *explaining) accountBack(was *directory.Account) string {
	now := *e.acct
	if now.Route = was.Route; directory.RouteOf(&now, nil) == directory.RouteOf(was, nil) {
		return fmt.Sprintf("bsmtpd account route %s %s", e.acct.Login, ownRoute(was.Route))
	}
	text := "bsmtpd account set " + string(e.acct.Login)
	for _, a := range was.Addresses {
		text += " --address " + a.String()
	}
	if was.Route != e.acct.Route {
		text += " --route " + ownRoute(was.Route)
	}
	return text
}

// ownRoute is a route as a command takes it.
func ownRoute(r directory.Route) string {
	if r == (directory.Route{}) {
		return `""`
	}
	return r.String()
}

// unreached reports whether the server at the route takes nothing, as far as anybody knows.
func (e *explaining) unreached() bool {
	switch p := e.probe; {
	case e.trouble != nil && e.trouble.Since >= e.moved.at:
		return true
	case p != nil:
		return p.Err != nil || !strings.HasPrefix(p.banner, "2")
	}
	return e.queue.LastAttempt > e.moved.at && e.queue.Failures > 0
}

// movedAway is the finding about it. Of a customer who is offline nobody knows whether his server is there.
func (e *explaining) movedAway() wire.Check {
	m, v := e.moved, wire.Bad
	if e.offline() {
		v = wire.Warn
	}
	text := fmt.Sprintf("at %s, %s changed the route from %s to %s; no mail has been delivered since", clockOf(m.at), m.by, m.from, e.route)
	if d := e.foreign(); d != "" {
		text += fmt.Sprintf("; the new server does not accept mail for %s: %s", d, e.trouble.Rejection.Reply)
	}
	if m.taken != 0 {
		text += fmt.Sprintf("; the last successful delivery was to %s at %s", m.from, clockOf(m.taken))
	}
	return endpoint.NewCheck("route", v, "if the change was a mistake, revert it: "+m.putsBack, "%s", text)
}

func clockOf(t mail.Time) string { return t.Std().UTC().Format("2006-01-02 15:04 UTC") }

// offline reports whether the customer's line is down, which is no fault where people dial up.
func (e *explaining) offline() bool {
	return e.unknown == nil && e.online.LastEvent != 0 && !e.online.Online
}
