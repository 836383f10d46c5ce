package filter

import (
	"context"
	"io"
	"strings"
	"sync"
	"time"

	"bsmtpd/filter/scanner"
	"bsmtpd/mail"
)

// While an engine is down without which mail must not pass, SMTP's one reply for all recipients
// would keep the mail of customers without the filter out, too. So those with it are put off one
// by one, when they are named, and the engine is tried with a message of our own until it works.
const (
	tryEvery = 10 * time.Second
	tryTime  = 10 * time.Second // without an answer, and it counts as down until there is one
	letEvery = 10 * time.Minute // a real message, for the engine may fail at ours alone
	tried    = "From: <postmaster>\r\nTo: <postmaster>\r\nSubject: does the filter work?\r\n\r\n"
)

// outage is whether such an engine is down.
type outage struct {
	suspect chan struct{} // 1 deep: one has failed at a message

	mu    sync.Mutex // guards the rest
	of    string     // its name; empty: all work
	trial int        // counts trials: what an older one says does not count
	let   time.Time  // when a real message goes to it all the same
}

func newOutage() *outage { return &outage{suspect: make(chan struct{}, 1)} }

// suspects lets the engines be tried: it may be the message's fault.
func (o *outage) suspects() {
	select {
	case o.suspect <- struct{}{}:
	default:
	}
}

// begin gives a trial its number.
func (o *outage) begin() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.trial++
	return o.trial
}

// found takes what a trial says: the engine that is down, or none. ended: it says no more.
func (o *outage) found(trial int, name string, ended bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if trial != o.trial {
		return
	}
	if o.of == "" {
		o.let = time.Now().Add(letEvery)
	}
	if o.of = name; ended {
		o.trial++
	}
}

// hears what has come of a real message.
func (o *outage) hears(r *scanner.Result) {
	switch {
	case isOut(r):
		o.suspects()
	case r.Missed == "":
		o.works(r.Engine)
	}
}

// works is said of an engine that has looked at a real message.
func (o *outage) works(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.of == name {
		o.of = ""
		o.trial++
	}
}

// is names the engine that is down; empty: none.
func (o *outage) is() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.of
}

// keeps is the same, but now and then it lets somebody through.
func (o *outage) keeps(now time.Time) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.of != "" && now.After(o.let) {
		o.let = now.Add(letEvery)
		return ""
	}
	return o.of
}

// watch tries the engines when one is suspected, and as long as one is down.
func (f *Filter) watch(ctx context.Context) error {
	for {
		var again <-chan time.Time
		if f.outage.is() != "" {
			again = time.After(tryEvery)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-f.outage.suspect:
		case <-again:
			if f.outage.is() == "" { // a real message has gone through
				continue
			}
		}
		f.try(ctx)
	}
}

// try asks all engines about a message of ours. Each has as much time as for others: a slow one
// works.
func (f *Filter) try(ctx context.Context) {
	v := &scanner.Visit{ID: "trial", Host: f.deps.Hostname, Helo: f.deps.Hostname, To: []mail.Address{mail.Address("postmaster@" + f.deps.Hostname)}}
	m := scanner.Message{Size: int64(len(tried)), Open: func() io.Reader { return strings.NewReader(tried) }}
	trial := f.outage.begin()
	for _, e := range f.engines.Engines() {
		late := time.AfterFunc(tryTime, func() {
			if e.Needed() {
				f.outage.found(trial, e.Name(), false)
			}
		})
		r := f.ask(ctx, e, v, m)
		late.Stop()
		if isOut(&r) {
			f.outage.found(trial, e.Name(), true)
			return
		}
	}
	f.outage.found(trial, "", true)
}

// isOut reports whether an engine that has to look at all mail did not do so. One that has too
// much to do works.
func isOut(r *scanner.Result) bool {
	return r.Action == scanner.Defer && (r.Missed == scanner.Down || r.Missed == scanner.Late || r.Missed == scanner.Broken)
}

// checked puts a recipient off whose mail cannot be looked at now.
func (v *Visit) checked(_ context.Context, who *addressee) error {
	if who.rules == nil {
		return nil
	}
	now, name := time.Now(), v.f.outage.is()
	reply := mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "mail for <" + string(who.to) + "> cannot be checked now; try again later"}
	if v.trial == nil {
		if v.f.waiting.has(v.by.From, who.to, now) {
			return v.refuse("waiting", reply, "deferred again for this recipient so that other recipients are not delayed")
		}
		name = v.f.outage.keeps(now)
	}
	if name != "" {
		return v.refuse("engine_down", reply, "scanner unavailable: "+name)
	}
	return nil
}
