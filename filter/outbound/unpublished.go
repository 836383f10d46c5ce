package outbound

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

const (
	recordsFirst = 10 * time.Minute // after the start
	recordsEvery = 24 * time.Hour
	recordsGap   = time.Second // between two domains: name servers are asked some questions for each
)

// RecordsDeps are what Records work with.
type RecordsDeps struct {
	Relay     relay.Reader
	Directory directory.Reader
	// Note notes what is wrong with a domain's record, and tells the customer; empty: nothing is.
	// mail.NotFound: it is known.
	Note func(ctx context.Context, login mail.Login, domain mail.Domain, says string) error
	// Watched says that dnswatch looks at these records among all others, and writes the letters; nil: it never does.
	Watched func() bool
	Now     func() mail.Time
	Log     *slog.Logger
	Follow  bool // there are other nodes: nobody is asked before Lead(true)
}

// Records finds customers whose mail leaves here, and whose domains do not say in DNS that it may.
// Only the leader's works.
type Records struct {
	d     RecordsDeps
	desk  *Desk
	leads atomic.Bool
}

// NewRecords makes them.
func (d *Desk) NewRecords(deps RecordsDeps) *Records {
	r := &Records{d: deps, desk: d}
	r.leads.Store(!deps.Follow)
	return r
}

// Lead says whether this node is the one that asks.
func (r *Records) Lead(on bool) { r.leads.Store(on) }

// works reports whether it is this node's turn to ask.
func (r *Records) works() bool { return r.leads.Load() && (r.d.Watched == nil || !r.d.Watched()) }

// Run asks about all domains once a day, until ctx ends.
func (r *Records) Run(ctx context.Context) error {
	wait := recordsFirst
	for host.Sleep(ctx, wait) == nil {
		wait = recordsFirst
		if r.works() {
			r.round(ctx)
			wait = recordsEvery
		}
	}
	return nil
}

// round asks about the domains in whose names somebody has sent in this month.
func (r *Records) round(ctx context.Context) {
	type owned struct {
		login  mail.Login
		domain mail.Domain
	}
	month := relay.MonthOf(r.d.Now())
	var all []owned
	var err error
	for u := range r.d.Relay.AllUsage(&err) {
		if u.Month == month && u.Domain != "" && u.Out.Messages > 0 {
			all = append(all, owned{u.Login, u.Domain})
		}
	}
	if err != nil {
		r.d.Log.Error("cannot list sending domains; skipping the SPF check", "error", err)
	}
	for _, o := range all {
		if host.Sleep(ctx, recordsGap) != nil || !r.works() {
			return
		}
		r.look(ctx, o.login, o.domain)
	}
}

func (r *Records) look(ctx context.Context, login mail.Login, domain mail.Domain) {
	sources := r.desk.deps.Sources()
	if watched, _ := r.desk.SPF(); !watched || len(sources) == 0 {
		return
	}
	d, err := r.d.Directory.Domain(domain)
	if err != nil || d == nil || d.Login != login {
		return
	}
	actx, cancel := context.WithTimeout(ctx, time.Minute)
	says, sure := r.desk.advised(actx, domain, sources[:min(len(sources), maxJudged)])
	cancel()
	if sure == 0 {
		return
	}
	was, err := r.d.Relay.SPFProblem(login, domain)
	if err == nil {
		if news, _ := was.Diff(says != "", r.d.Now()); !news {
			return
		}
		err = r.d.Note(ctx, login, domain, says)
	}
	switch {
	case err == nil:
		r.d.Log.Info("SPF status of a customer domain changed", "account", login, "domain", domain, "wrong", says)
	case mail.KindOf(err) != mail.NotFound:
		r.d.Log.Warn("cannot record the SPF status of a customer domain; will retry tomorrow", "account", login, "domain", domain, "error", err)
	}
}
