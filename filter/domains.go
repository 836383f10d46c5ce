package filter

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"bsmtpd/filter/links"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
)

const (
	// maxHeaderDomains is the number of domains that are looked up for each of From, Reply-To and DKIM.
	maxHeaderDomains = 2

	// The lists share their sources, so only the strongest listing counts in full. Up to maxListings are reported.
	maxListings          = 3
	furtherListingWeight = 0.25
)

// checkDomains looks up the domains of the senders and links in the domain blocklists.
func (sc *messageScan) checkDomains(ctx context.Context) {
	if len(sc.config.Probe.Domains) == 0 {
		return
	}
	queries, roles := sc.senderDomains()
	set, err := sc.collectLinks()
	if err != nil {
		sc.err = fmt.Errorf("read the message: %w", err)
		return
	}
	linked := set.Domains(func() *rand.Rand { return sc.filter.deps.Host.Rand("link order") })
	for i := range queries {
		queries[i].Link = slices.Contains(linked, queries[i].Name)
	}
	for _, domain := range linked {
		if roles[domain] == "" {
			queries = append(queries, probe.DomainQuery{Name: domain, Link: true})
		}
	}
	for i := range queries {
		queries[i].Hosts = set.Hosts(queries[i].Name)
	}
	hits := sc.filter.domainLists.Lookup(ctx, queries)
	for i := range sc.rcpts {
		if sc.rcpts[i].rules != nil && len(hits) > 0 {
			findings := listingFindings(hits, roles, &sc.rcpts[i])
			sc.rcptFindings[i] = append(sc.rcptFindings[i], findings...)
			sc.domainListed = sc.domainListed || len(findings) > 0
		}
	}
}

// senderDomains returns the domains that identify the sender, and where each occurs.
func (sc *messageScan) senderDomains() (queries []probe.DomainQuery, roles map[string]string) {
	roles = map[string]string{}
	add := func(role string, hosts ...string) {
		before := len(queries)
		for _, h := range hosts {
			if domain := links.Registrable(h); domain != "" && roles[domain] == "" && len(queries) < before+maxHeaderDomains {
				roles[domain], queries = role, append(queries, probe.DomainQuery{Name: domain})
			}
		}
	}
	domainsOf := func(addresses []mimeparse.Address) (domains []string) {
		for _, a := range addresses {
			domains = append(domains, a.Domain())
		}
		return domains
	}
	var signers []string
	for _, s := range sc.auth.DKIM {
		if s.Result == msgauth.Pass {
			signers = append(signers, string(s.Domain))
		}
	}
	add("From", domainsOf(sc.authors())...)
	add("the envelope sender", string(sc.client.From.Domain()))
	add("Reply-To", domainsOf(sc.view.Header.Addresses("Reply-To"))...)
	add("the DKIM signature", signers...)
	add("HELO", sc.client.Helo)
	return queries, roles
}

// collectLinks returns the domains and hosts that the message links to.
func (sc *messageScan) collectLinks() (*links.Set, error) {
	set := new(links.Set)
	complete := true
	for i := range sc.views {
		if sc.isReport() {
			set.AddReport(&sc.views[i])
		} else if !set.AddSummary(&sc.views[i]) {
			complete = false
		}
	}
	if !complete {
		if err := set.AddMessage(sc.msg.Open()); err != nil {
			return nil, err
		}
	}
	return set, nil
}

// listingFindings scores the hits for one recipient. roles tells where a sender's domain occurs. The recipient's own
// domain does not count, because replies quote it. Links do not count in mail to postmaster and abuse, because
// complaints quote spam.
func listingFindings(hits []probe.DomainHit, roles map[string]string, rcpt *recipient) (findings []policy.Finding) {
	own := links.Registrable(string(rcpt.addr.Domain()))
	for _, h := range hits {
		role := roles[h.Name]
		isLink := role == "" || h.LinkOnly
		if h.Name == own || isLink && rcpt.addr.IsOffice() {
			continue
		}
		if isLink {
			role = "a link"
		}
		name := mail.MarkContent(cmp.Or(h.Host, h.Name))
		f := policy.Finding{Stage: "domains", Score: h.Score, Note: fmt.Sprintf("listed domain: %s in %s is on %s", name, role, h.List)}
		if h.Category != "" {
			f.Note += " as " + h.Category
		}
		if len(findings) > 0 {
			f.Score *= furtherListingWeight
		}
		if findings = append(findings, f); len(findings) == maxListings {
			break
		}
	}
	return findings
}
