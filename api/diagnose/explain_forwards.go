package diagnose

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// Bounds of the look at what became of forwarded mail.
const (
	forwardsSince = 7 * 24 * time.Hour
	maxForwarded  = 500 // messages that are looked at
	maxForwards   = 100 // forwards that are asked about
)

// dead is a place to which a customer's mail is forwarded, and which does not take it.
type dead struct {
	from, to mail.Address
	keep     bool // he gets that mail, too
	times    int
	last     mail.Time
	words    string // the other server's
}

// forwards tells of one whose mail comes back; ok false: he has none. That is lost to him, and his own server is
// well: nothing else here would tell.
func (e *explaining) forwards() (c wire.Check, ok bool) {
	var all []relay.Forward
	var err error // of a damaged one the list of forwards tells
	for f := range e.h.Node.Relay().Forwards(e.acct.Login, &err) {
		if all = append(all, f); len(all) == maxForwards {
			break
		}
	}
	if len(all) == 0 {
		return c, false
	}
	if e.dead = e.findDead(all); e.dead == nil {
		return endpoint.NewCheck("forwards", wire.OK, "", "no forwarded mail has bounced recently"), true
	}
	d, v := e.dead, wire.Bad
	if d.keep {
		v = wire.Warn
	}
	return endpoint.NewCheck("forwards", v, fmt.Sprintf("correct the destination: bsmtpd forward add %s --to ADDRESS; or deliver to the customer instead: bsmtpd forward remove %[1]s", d.from),
		"mail for %s is forwarded to %s, where %s bounced, most recently %s: %s", d.from, d.to, endpoint.Plural(d.times, "message"), e.since(d.last), d.words), true
}

// findDead looks for the place that has refused mail last, and taken none since.
func (e *explaining) findDead(all []relay.Forward) *dead {
	q := &history.Query{Login: e.acct.Login, Direction: history.Inbound, Since: mail.At(e.now).Add(-forwardsSince)}
	page, err := e.h.Node.History().Search(q, history.Cursor{}, maxForwarded)
	if err != nil {
		return nil // a hint; the history itself tells of its damage
	}
	places, taken := map[mail.Address]*dead{}, map[mail.Address]mail.Time{}
	for _, entry := range page.Entries {
		for _, event := range entry.Events {
			for _, to := range event.To {
				switch event.Kind {
				case history.Delivered:
					taken[to] = max(taken[to], event.At)
				case history.Bounced:
					f, from := forwardTo(all, entry.Events, to)
					if f == nil {
						continue
					}
					d := places[to]
					if d == nil {
						d = &dead{from: from, to: to, keep: f.KeepCopy}
						places[to] = d
					}
					if d.times++; event.At > d.last {
						d.last, d.words = event.At, event.Text
					}
				}
			}
		}
	}
	var worst *dead
	for to, d := range places { // of two at one moment either will do
		if d.last > taken[to] && (worst == nil || d.last > worst.last) {
			worst = d
		}
	}
	return worst
}

// forwardTo is the forward that is still there by which a message went to a place, and the address that it was for.
func forwardTo(all []relay.Forward, events []history.Event, to mail.Address) (*relay.Forward, mail.Address) {
	for _, event := range events {
		if event.Kind != history.Forwarded && event.Kind != history.Copied {
			continue
		}
		for _, from := range event.To {
			for i := range all {
				if f := &all[i]; (f.From == from || f.From == mail.Address("@"+string(from.Domain())) || f.From == "") && slices.Contains(f.Targets(from), to) {
					return f, from
				}
			}
		}
	}
	return nil, ""
}
