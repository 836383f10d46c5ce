// Package resolver asks how domains in the world want their mail to travel, and remembers it: keys in
// DNS (keys.go), policies on the web (sts.go, web.go, shelf.go), and servers whose TLS is broken
// (lapses.go). What the answers mean is decided by package tlspolicy.
package resolver

import (
	"context"
	"crypto/x509"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/tlspolicy"
)

// Config is what an operator says of it.
type Config struct {
	Always  []string       // domains of servers that never get clear text
	Contact mail.Address   // in whose name reports leave; "": there are none
	Own     []netip.Prefix // networks that may be spoken to though they are not public
}

// Deps are what a Book works with.
type Deps struct {
	Host    host.Host
	Dir     string                                                              // where what is known outlives the process; made if it is not there
	Send    func(ctx context.Context, from, to mail.Address, text []byte) error // of reports
	Roots   *x509.CertPool                                                      // as in smtpclient.Self
	Log     *slog.Logger
	Metrics *metric.Registry
}

// Book is a node's. Make it with New; Run keeps it fresh.
type Book struct {
	deps    Deps
	web     *web
	metrics *metrics
	set     atomic.Pointer[Config]
	lapses  lapses
	reports reports

	life context.Context // of what is fetched
	end  context.CancelFunc
	wg   sync.WaitGroup

	mu   sync.Mutex       // guards what follows; never held while anybody is asked
	held map[string]*page // by domain
}

var _ smtpclient.Guide = (*Book)(nil)

// New makes a Book, and reads what an earlier process has left.
func New(c Config, d Deps) *Book {
	b := &Book{deps: d, web: newWeb(d.Host, d.Roots), metrics: newMetrics(d.Metrics), held: map[string]*page{}}
	b.life, b.end = context.WithCancel(context.Background())
	b.SetConfig(c)
	b.reports.chance = d.Host.Rand("reports about TLS")
	b.readShelf()
	b.readSeen()
	return b
}

// SetConfig takes new settings.
func (b *Book) SetConfig(c Config) {
	b.set.Store(&c)
	b.web.own.Store(&c.Own)
}

// Run refreshes policies until ctx ends.
func (b *Book) Run(ctx context.Context) error {
	defer b.save()
	defer b.wg.Wait()
	defer b.end()
	t := time.NewTicker(freshenEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
			b.freshen(time.Now())
			b.tell(ctx, time.Now())
			b.save()
		}
	}
}

// Way implements smtpclient.Guide. DANE goes first, and where there are keys no other policy is asked:
// "senders who implement MTA-STS validation MUST NOT allow MTA-STS Policy validation to override a
// failing DANE validation" (RFC 8461 section 2).
func (b *Book) Way(ctx context.Context, s tlspolicy.Server) (tlspolicy.Way, error) {
	w, found, err := b.byKeys(ctx, s)
	if err != nil {
		b.metrics.ways.WithLabelValues(string(tlspolicy.ByKeys), "unknown").Inc()
	}
	if err != nil || found {
		return w, err
	}
	if p := b.Policy(ctx, s.Domain, s.Host); p != nil && p.Mode != tlspolicy.ModeNone {
		w = tlspolicy.BySTSPolicy(s.Domain, s.Host, p)
	} else {
		w = tlspolicy.Way{Kind: tlspolicy.ByNone, Domain: s.Domain, Server: s.Host}
		if p == nil {
			_, _, w.Missing = b.Known(s.Domain)
		}
	}
	w.Known = w.Known || s.Signed
	w.Never = tlspolicy.Within(s.Host, b.set.Load().Always)
	w.Clear = b.lapses.why(s.Domain, s.Host, time.Now())
	return w, nil
}

// Saw implements smtpclient.Guide.
func (b *Book) Saw(s tlspolicy.Seen) {
	b.metrics.saw(&s)
	if !s.Quiet {
		b.reports.add(&s, time.Now())
	}
	if s.Fault == nil {
		return
	}
	if s.Clear && s.Way.Clear == "" && s.Fault.Result != tlspolicy.NoStartTLS {
		b.lapses.add(s.Server.Domain, s.Server.Host, s.Fault.Text, time.Now())
		b.deps.Log.Warn("TLS with remote server failed; temporarily falling back to cleartext", "domain", s.Server.Domain, "server", s.Server.Host, "error", s.Fault.Text)
	}
}
