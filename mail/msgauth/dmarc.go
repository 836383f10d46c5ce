package msgauth

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// DMARC is the result of checking whether the From domains authorized the message (RFC 9989).
type DMARC struct {
	Result Result
	Reason string // why the result is not Pass
	// Policy is the requested handling on failure: the strictest policy of the author domains that do not pass, or
	// of all of them if all pass.
	Policy  DMARCPolicy
	Authors []Author // the distinct From domains
	// Vouched is set if DMARC fails here, but a trusted ARC sealer recorded a pass for each failing author before
	// forwarding the message.
	Vouched bool
}

// Author is the DMARC result for one From domain.
type Author struct {
	Domain mail.Domain
	Result Result // None if the domain has no policy
	Reason string // why the result is not Pass
	Policy DMARCPolicy
	// Requested is the policy as published for this domain. Policy is weaker if the domain is testing.
	Requested DMARCPolicy
	Record    DMARCRecord // the record that applies; zero if there is none
	// Whether SPF and DKIM passed for an aligned domain. They are set even if there is no policy.
	SPF, DKIM    bool
	Inconclusive bool // a DNS lookup that might have authenticated it failed
}

// identity is a domain that SPF or DKIM authenticated, or might have authenticated but for a DNS failure.
type identity struct {
	domain    mail.Domain
	spf       bool
	tempError bool // a DNS lookup failed
}

// checkDMARC evaluates DMARC for each author domain. If there are several, all must pass, because a mail client may
// display any of them (RFC 9989 section 11.5).
func (v *Verifier) checkDMARC(ctx context.Context, h *Header, s SPF, signatures []Signature, arc ARC, owned []mail.Domain) DMARC {
	ctx, cancel := context.WithTimeout(ctx, v.settings.Timeout)
	defer cancel()
	authors, fromCount, fromErr := h.authorDomains()
	out := DMARC{Result: None}
	if len(authors) == 0 && fromErr == nil {
		fromErr = errors.New("no From address")
	}
	var identities []identity
	if s.Result == Pass || s.Result == TempError {
		identities = append(identities, identity{s.Domain, true, s.Result == TempError})
	}
	for _, k := range signatures {
		// A signature counts only if it covers every From header, since any of them may be displayed.
		if (k.Result == Pass || k.Result == TempError) && k.Domain != "" && k.fromCount >= fromCount {
			identities = append(identities, identity{k.Domain, false, k.Result == TempError})
		}
	}
	var strictest, strictestFailed DMARCPolicy
	count := map[Result]int{}
	vouched := fromErr == nil
	for _, d := range authors {
		candidates := identities
		if slices.Contains(owned, d) {
			candidates = append(slices.Clip(identities), identity{domain: d, spf: true})
		}
		author := v.checkAuthor(ctx, d, candidates)
		out.Authors = append(out.Authors, author)
		count[author.Result]++
		strictest = max(strictest, author.Policy)
		if author.Result != Pass {
			strictestFailed = max(strictestFailed, author.Policy)
			vouched = vouched && slices.Contains(arc.Vouched, d)
		}
	}
	switch n := len(authors); {
	case n == 1 && fromErr == nil:
		out.Result, out.Reason, out.Policy = out.Authors[0].Result, out.Authors[0].Reason, strictest
	case count[Pass] == n && fromErr == nil:
		out.Result, out.Policy = Pass, strictest
	case count[Pass]+count[TempError] == n && fromErr == nil:
		out.Result, out.Policy, out.Reason = TempError, strictestFailed, "DNS lookup failed for some From domains"
	default:
		out.Result, out.Policy, out.Reason = Fail, strictestFailed, fmt.Sprintf("of %d From domains, %d passed", n, count[Pass])
		if fromErr != nil {
			out.Reason = fromErr.Error()
		}
		if strictestFailed == 0 && count[Pass] == n {
			out.Policy = strictest
		}
	}
	out.Vouched = out.Result == Fail && vouched
	return out
}

// checkAuthor evaluates DMARC for the author domain d by checking whether any identity aligns with it.
func (v *Verifier) checkAuthor(ctx context.Context, d mail.Domain, identities []identity) Author {
	r, err := v.discoverPolicy(ctx, d)
	out := Author{Domain: d, Policy: r.effective(r.requested), Requested: r.requested, Inconclusive: err != nil}
	if err == nil && !r.noPolicy {
		out.Record = r.DMARCRecord
	}
	for _, k := range identities {
		strict := err != nil || k.spf && r.StrictSPF || !k.spf && r.StrictDKIM
		aligned, dnsErr := v.isAligned(ctx, d, k.domain, strict)
		switch {
		case dnsErr != nil || aligned && k.tempError:
			out.Inconclusive = true
		case aligned && k.spf:
			out.SPF = true
		case aligned:
			out.DKIM = true
		}
	}
	switch {
	case err != nil:
		out.Result, out.Reason = TempError, "DNS lookup failed for the From domain"
	case r.noPolicy:
		out.Result, out.Reason = None, "the From domain has no DMARC policy"
	case out.SPF || out.DKIM:
		out.Result = Pass
	case out.Inconclusive:
		out.Result, out.Reason = TempError, "a DNS lookup for SPF, DKIM or alignment failed"
	default:
		out.Result, out.Reason = Fail, "neither SPF nor DKIM passed for the From domain"
	}
	return out
}

// isAligned reports whether two domains are identical or, unless strict is set, have the same organizational domain
// (RFC 9989 section 4.4). A domain outside the author's organizational domain needs no lookup, so a sender cannot
// trigger queries for unrelated names.
func (v *Verifier) isAligned(ctx context.Context, author, other mail.Domain, strict bool) (bool, error) {
	if strict || author == other {
		return author == other, nil
	}
	org, err := v.lookupOrgDomain(ctx, author)
	if err != nil || !isWithin(other, org) {
		return false, err
	}
	otherOrg, err := v.lookupOrgDomain(ctx, other)
	return err == nil && otherOrg == org, err
}

// isWithin reports whether d is parent or a subdomain of it.
func isWithin(d, parent mail.Domain) bool {
	return d == parent || strings.HasSuffix(string(d), "."+string(parent))
}

// DMARCPolicy returns the policy that is requested for an author domain, and the record that requests it. The record
// is zero if no policy applies or a DNS lookup fails.
func (v *Verifier) DMARCPolicy(ctx context.Context, d mail.Domain) (DMARCRecord, DMARCPolicy, error) {
	r, err := v.discoverPolicy(ctx, d)
	if err != nil || r.noPolicy {
		return DMARCRecord{}, PolicyNone, err
	}
	return r.DMARCRecord, r.requested, nil
}

// discoverPolicy returns the DMARC record that applies to an author domain, with its requested field set
// (RFC 9989 section 4.10.1). noPolicy is set if there is none.
func (v *Verifier) discoverPolicy(ctx context.Context, d mail.Domain) (dmarcRecord, error) {
	r, ok, err := v.lookupDMARC(ctx, d)
	if err != nil || ok {
		r.requested = r.P
		return r, err
	}
	path, err := v.treeWalk(ctx, d)
	if err != nil || len(path) == 0 {
		return dmarcRecord{noPolicy: true}, err
	}
	top := path[len(path)-1] // the public suffix's record, used if the organizational domain has none
	org := orgDomain(d, path)
	for _, s := range path {
		if s.domain == org {
			top = s
		}
	}
	r = top.record
	r.requested = r.SP
	if r.NP != r.SP {
		if _, err := v.dns.TXT(ctx, string(d)); errors.Is(err, host.ErrNoName) {
			r.requested = r.NP
		} else if err != nil && !host.IsNotFound(err) {
			return r, err
		}
	}
	return r, nil
}

// lookupDMARC returns the DMARC record published for exactly d. Multiple records count as none.
func (v *Verifier) lookupDMARC(ctx context.Context, d mail.Domain) (dmarcRecord, bool, error) {
	list, err := v.dns.TXT(ctx, "_dmarc."+string(d))
	if err != nil && !host.IsNotFound(err) {
		return dmarcRecord{}, false, err
	}
	var found dmarcRecord
	n := 0
	for _, s := range list {
		if r, ok := parseDMARCRecord(s); ok {
			found = r
			n++
		}
	}
	// A top-level domain must publish psd=y (RFC 9989 section 5.2). Assume it if it is missing, or all domains
	// under com, say, would align with each other.
	if found.psd == 'u' && !strings.Contains(string(d), ".") {
		found.psd = 'y'
	}
	found.Domain = d
	return found, n == 1, nil
}

// walkStep is a record found during the DNS tree walk.
type walkStep struct {
	domain mail.Domain
	record dmarcRecord
}

// maxWalkSteps is the maximum number of queries in one tree walk (RFC 9989 section 4.10).
const maxWalkSteps = 8

// treeWalk performs the DNS tree walk from d and returns the records found, from the longest name to the shortest.
func (v *Verifier) treeWalk(ctx context.Context, d mail.Domain) ([]walkStep, error) {
	var path []walkStep
	for {
		r, ok, err := v.lookupDMARC(ctx, d)
		if err != nil {
			return nil, err
		}
		if ok {
			path = append(path, walkStep{d, r})
			if r.psd != 'u' {
				return path, nil
			}
		}
		_, rest, more := strings.Cut(string(d), ".")
		if !more {
			return path, nil
		}
		d = lastLabels(mail.Domain(rest), maxWalkSteps-1)
	}
}

// lastLabels returns at most the last n labels of d.
func lastLabels(d mail.Domain, n int) mail.Domain {
	for i := len(d) - 1; i >= 0; i-- {
		if d[i] == '.' {
			if n--; n == 0 {
				return d[i+1:]
			}
		}
	}
	return d
}

// lookupOrgDomain returns the organizational domain of d.
func (v *Verifier) lookupOrgDomain(ctx context.Context, d mail.Domain) (mail.Domain, error) {
	path, err := v.treeWalk(ctx, d)
	return orgDomain(d, path), err
}

// orgDomain selects the organizational domain of d from its tree walk (RFC 9989 section 4.10.2).
func orgDomain(d mail.Domain, path []walkStep) mail.Domain {
	for _, s := range path {
		switch {
		case s.record.psd == 'n':
			return s.domain
		case s.record.psd == 'y': // one label below the suffix, or d if the record is d's own
			return lastLabels(d, strings.Count(string(s.domain), ".")+2)
		}
	}
	if len(path) == 0 {
		return d
	}
	return path[len(path)-1].domain
}
