package resolver

import (
	"context"
	"time"

	"bsmtpd/mail/tlspolicy"
)

// Bounds of what is remembered of other domains.
const (
	maxPages     = 10_000              // policies; the one that was used least lately goes
	maxPageBytes = 64 << 20            // of their texts together
	tryAgain     = 5 * time.Minute     // between two looks at a policy, whatever asks for them
	freshLife    = 24 * time.Hour      // then a policy is fetched again, though it may hold for months
	usedLife     = 60 * 24 * time.Hour // after its last mail a domain's policy is not fetched any more
	freshenEvery = 10 * time.Minute
	freshenMost  = 100 // policies that are fetched at one time because of their age
)

// page is what is known of a domain's MTA-STS.
type page struct {
	Domain  string    `json:"domain"`
	ID      string    `json:"id"` // of DNS, when it was fetched
	Text    string    `json:"text"`
	Fetched time.Time `json:"fetched"` // zero: never
	Used    time.Time `json:"used"`

	policy tlspolicy.Policy
	tried  time.Time
	why    *tlspolicy.Fault // of the last try; nil: it brought the policy
	busy   chan struct{}    // closed when the fetching ends that is under way; nil: there is none
}

// holds reports whether a policy must be obeyed. It does so until its end, whatever becomes of its
// domain's records and web server: these an attacker may take away.
func (p *page) holds(now time.Time) bool {
	return !p.Fetched.IsZero() && now.Before(p.Fetched.Add(p.policy.Life))
}

// old reports whether it is time to look for a newer one.
func (p *page) old(now time.Time) bool {
	return now.Sub(p.Fetched) > min(freshLife, p.policy.Life/2)
}

// Policy gives the policy of a domain that a message is on its way to; nil: it has none. One that
// does not know the server may be older than the server, and is looked at again (RFC 8461 section 5.1).
func (b *Book) Policy(ctx context.Context, domain, server string) *tlspolicy.Policy {
	id := ""
	if records, err := b.deps.Host.DNS.TXT(ctx, "_mta-sts."+domain); err == nil {
		id = tlspolicy.PolicyID(records)
	}
	if ready := b.look(domain, id, server, time.Now()); ready != nil {
		select {
		case <-ready:
		case <-ctx.Done():
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if p := b.held[domain]; p != nil && p.holds(time.Now()) {
		policy := p.policy
		return &policy
	}
	return nil
}

// look decides whether a policy is fetched, and gives what to wait for; nil: nothing.
func (b *Book) look(domain, id, server string, now time.Time) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.held[domain]
	if p == nil {
		if id == "" {
			return nil
		}
		p = &page{Domain: domain}
		b.held[domain] = p
	}
	p.Used = now
	holds := p.holds(now)
	wanted := id != "" && (!holds || id != p.ID) || holds && p.policy.Mode != tlspolicy.ModeNone && !p.policy.Lists(server)
	if wanted || holds && p.old(now) {
		b.fetch(p, id, now)
	}
	if wanted {
		return p.busy
	}
	return nil
}

// fetch begins to fetch a policy, unless that is under way or was tried a moment ago. b.mu is locked.
func (b *Book) fetch(p *page, id string, now time.Time) {
	if p.busy != nil || now.Sub(p.tried) < tryAgain || b.life.Err() != nil {
		return
	}
	if id == "" {
		id = p.ID
	}
	ready := make(chan struct{})
	p.tried, p.busy = now, ready
	b.wg.Go(func() {
		defer close(ready)
		text, err := b.web.policy(b.life, p.Domain)
		if err != nil {
			b.fetched(p, id, text, tlspolicy.Policy{}, &tlspolicy.Fault{Result: tlspolicy.PolicyFetch, Text: err.Error()})
			return
		}
		policy, err := tlspolicy.ParsePolicy(text)
		if err != nil {
			b.fetched(p, id, text, policy, &tlspolicy.Fault{Result: tlspolicy.PolicyInvalid, Text: err.Error()})
			return
		}
		b.fetched(p, id, text, policy, nil)
	})
}

// fetched takes what fetching has brought. "If ... no valid policy can be retrieved ... senders
// MUST continue to use the cached one" until its end (section 5.1).
func (b *Book) fetched(p *page, id, text string, policy tlspolicy.Policy, wrong *tlspolicy.Fault) {
	b.metrics.fetched(wrong == nil)
	b.mu.Lock()
	p.busy, p.why = nil, wrong
	if wrong == nil {
		p.ID, p.Text, p.policy, p.Fetched = id, text, policy, time.Now()
	}
	keep := *p
	gone := b.thin()
	b.mu.Unlock()
	if wrong != nil {
		b.deps.Log.Warn("cannot fetch MTA-STS policy; any cached policy applies until it expires", "domain", p.Domain, "holds", keep.holds(time.Now()), "error", wrong)
		return
	}
	b.put(&keep)
	b.drop(gone)
}

// thin forgets policies until the rest has room, and gives their domains. b.mu is locked.
func (b *Book) thin() (gone []string) {
	for {
		bytes := 0
		var least *page
		for _, p := range b.held {
			bytes += len(p.Text)
			if p.busy == nil && (least == nil || p.Used.Before(least.Used)) {
				least = p
			}
		}
		if least == nil || len(b.held) <= maxPages && bytes <= maxPageBytes {
			return gone
		}
		delete(b.held, least.Domain)
		gone = append(gone, least.Domain)
	}
}

// freshen looks for newer policies of those domains that still get mail, and forgets what has ended.
// A domain that gets mail once a month would otherwise lose its policy between two messages.
func (b *Book) freshen(now time.Time) {
	b.mu.Lock()
	var gone []string
	begun := 0
	for domain, p := range b.held {
		switch {
		case p.busy != nil:
		case !p.holds(now) && now.Sub(p.tried) > tryAgain:
			delete(b.held, domain)
			gone = append(gone, domain)
		case p.holds(now) && p.old(now) && now.Sub(p.Used) < usedLife && begun < freshenMost:
			b.fetch(p, "", now)
			begun++
		}
	}
	b.mu.Unlock()
	b.drop(gone)
}

// Known says what is remembered of a domain's policy, for people.
func (b *Book) Known(domain string) (text string, fetched time.Time, why *tlspolicy.Fault) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.held[domain]
	if p == nil {
		return "", time.Time{}, nil
	}
	return p.Text, p.Fetched, p.why
}
