package filter

import (
	"context"
	"time"

	"bsmtpd/filter/learned"
	"bsmtpd/filter/probe"
	"bsmtpd/mail"
)

// Limits of what pushes teach.
const (
	maxPushed = 1024             // answers that wait; what comes then is not heard, and the next push says it again
	maxTold   = 20_000           // addresses of which is known that nothing is new
	toldFor   = 10 * time.Minute // for so long
)

// pushed is what a customer's server said of a recipient when mail was pushed to it.
type pushed struct {
	login mail.Login
	to    mail.Address
	said  mail.Reply
}

// Pushed hears what a customer's server says of a recipient at a push (F5): it has taken mail for
// him, or there is no such user. It waits for nothing.
func (f *Filter) Pushed(login mail.Login, to mail.Address, said mail.Reply) {
	select {
	case f.pushes <- pushed{login, to, said}:
	default:
	}
}

// study remembers what pushes teach. Most mail goes to the same recipients, of whom nothing is
// new: the rows are not asked about them each time.
func (f *Filter) study(ctx context.Context) error {
	told, since := map[pushed]bool{}, time.Now()
	for {
		var p pushed
		select {
		case <-ctx.Done():
			return nil
		case p = <-f.pushes:
		}
		if len(told) >= maxTold || time.Since(since) > toldFor {
			clear(told)
			since = time.Now()
		}
		takes := p.said.Positive()
		key := pushed{login: p.login, to: p.to}
		if takes && told[key] {
			continue
		}
		if err := f.learn(p); err != nil {
			heard{f}.told(err)
		}
		if delete(told, key); takes {
			told[key] = true
		}
	}
}

// learn notes what is new of a recipient. The yes of a server that takes mail for everybody says
// nothing.
func (f *Filter) learn(p pushed) error {
	if !p.said.Positive() {
		return f.notes.Heard(p.login, p.to, learned.Unknown, probe.Passed(p.said, p.to))
	}
	r, err := f.notes.Recipient(p.login, p.to)
	if err != nil || r.Listed || r.Domain.Server.Habit == learned.TakesAll {
		return err
	}
	return f.notes.Heard(p.login, p.to, learned.Known, "")
}
