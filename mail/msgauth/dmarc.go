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

// DMARC is whether the authors whom a reader sees have to do with the message (RFC 9989).
type DMARC struct {
	Result Result
	Reason string // why it does not pass
	// Policy is what the authors' domains ask for if it fails: the strictest of those that do
	// not pass, or of all if all do.
	Policy  DMARCPolicy
	Authors []Author // each domain in From, once
	// Vouched says that it fails here, but that a sealer on our list saw each author pass
	// before the message was passed on.
	Vouched bool
}

// Author is a domain in From.
type Author struct {
	Domain mail.Domain
	Result Result // None: it has no policy
	Reason string // why it does not pass
	Policy DMARCPolicy
	// What has proved this domain or its organisation, with a policy or without one.
	SPF, DKIM    bool
	Inconclusive bool // DNS did not answer for all that might prove it
}

// identity is a domain that SPF or DKIM has proved, or might have if DNS had answered.
type identity struct {
	domain    mail.Domain
	spf       bool
	tempError bool // DNS did not answer
}

// checkDMARC asks for each author. One alone decides. Of several each must pass, or the message
// fails, for nobody knows which of them a mail program shows (section 11.5).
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
		// A signature that does not cover each From field says nothing of the one that is shown.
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

// checkAuthor asks whether any identity that is known belongs to the domain of an author.
func (v *Verifier) checkAuthor(ctx context.Context, d mail.Domain, identities []identity) Author {
	r, err := v.discoverPolicy(ctx, d)
	out := Author{Domain: d, Policy: r.p, Inconclusive: err != nil}
	for _, k := range identities {
		strict := err != nil || k.spf && r.strictSPF || !k.spf && r.strictDKIM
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

// isAligned says whether two domains are the same, or of one organisation unless it must be
// strict (section 4.4). An organisation is at or above its domains, so that others need no
// questions: a stranger cannot make us ask for his names.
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

// isWithin says whether d is top or a domain below it.
func isWithin(d, parent mail.Domain) bool {
	return d == parent || strings.HasSuffix(string(d), "."+string(parent))
}

// discoverPolicy finds the record that applies to an author's domain, with the wish for it in p
// (section 4.10.1). It is void if there is none.
func (v *Verifier) discoverPolicy(ctx context.Context, d mail.Domain) (dmarcRecord, error) {
	r, ok, err := v.lookupDMARC(ctx, d)
	if err != nil || ok {
		return r, err
	}
	path, err := v.treeWalk(ctx, d)
	if err != nil || len(path) == 0 {
		return dmarcRecord{noPolicy: true}, err
	}
	top := path[len(path)-1] // it is a suffix that others register in, if the organisation has none
	org := orgDomain(d, path)
	for _, s := range path {
		if s.domain == org {
			top = s
		}
	}
	r = top.record
	r.p = r.sp
	if r.np != r.sp {
		if _, err := v.dns.TXT(ctx, string(d)); errors.Is(err, host.ErrNoName) {
			r.p = r.np
		} else if err != nil && !host.IsNotFound(err) {
			return r, err
		}
	}
	return r, nil
}

// lookupDMARC gives the record of one domain. Several are as good as none.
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
	// Who runs a top-level domain must say psd=y (section 5.2). If he forgets it, com is still
	// no organisation, and all below it have not the same one.
	if found.psd == 'u' && !strings.Contains(string(d), ".") {
		found.psd = 'y'
	}
	return found, n == 1, nil
}

// walkStep is a record on the way up.
type walkStep struct {
	domain mail.Domain
	record dmarcRecord
}

// maxWalkSteps is how many names are asked for on one way (section 4.10).
const maxWalkSteps = 8

// treeWalk goes up the tree of names and gives the records that it finds, from the longest name
// to the shortest.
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

// lastLabels is d with its last labels only, n at most.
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

// lookupOrgDomain finds to whom a domain belongs.
func (v *Verifier) lookupOrgDomain(ctx context.Context, d mail.Domain) (mail.Domain, error) {
	path, err := v.treeWalk(ctx, d)
	return orgDomain(d, path), err
}

// orgDomain is the choice of section 4.10.2 from the records on the way up from d.
func orgDomain(d mail.Domain, path []walkStep) mail.Domain {
	for _, s := range path {
		switch {
		case s.record.psd == 'n':
			return s.domain
		case s.record.psd == 'y': // the name below it, or d itself if it is d's
			return lastLabels(d, strings.Count(string(s.domain), ".")+2)
		}
	}
	if len(path) == 0 {
		return d
	}
	return path[len(path)-1].domain
}
