package dnsrecords

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/host"
	"bsmtpd/mail/msgauth"
)

// DNS lookup limits of SPF (RFC 7208 section 4.6.4). A record that exceeds them is invalid.
const (
	maxLookups     = 10
	maxVoidLookups = 2
)

// Limits of the analysis. No valid record comes close to them.
const (
	maxTerms = 200
	maxDepth = 10
)

// Term is a mechanism or modifier in an SPF record or in an included record.
type Term struct {
	Text    string
	Depth   int    // include depth; 0 in the domain's own record
	Lookups int    // DNS lookups that the term causes, including nested ones
	Voids   int    // how many of those lookups return no records
	Note    string // warning about the term, if any
}

// SPF is the analysis of a domain's published SPF record, including the DNS lookups that it causes.
type SPF struct {
	Domain      string
	Records     []string // a valid domain has exactly one
	Terms       []Term
	Lookups     int
	VoidLookups int
	Problems    []string // errors that make the record invalid or ineffective
	LookupError string   // temporary DNS failure that stopped the analysis, if any

	loops []string // targets of top-level includes and redirects that lead back to Domain
}

// ReadSPF analyzes a domain's SPF record. It counts lookups for the worst case, a client that matches no mechanism.
func ReadSPF(ctx context.Context, dns host.DNS, domain string) *SPF {
	w := newSPFWalker(ctx, dns, domain)
	s := w.result
	s.Records = w.lookupRecords(domain)
	switch {
	case s.LookupError != "":
		return s
	case len(s.Records) == 0:
		w.addProblem("%s has no SPF record%s", domain, misplacedRecordHint(ctx, dns, domain, domain, msgauth.IsSPF))
		return s
	case len(s.Records) > 1:
		w.addProblem("%s has %d SPF records, which makes all of them invalid; merge them into one", domain, len(s.Records))
	}
	for _, r := range s.Records {
		lookups, voids := w.walkRecord(domain, r, []string{domain})
		s.Lookups, s.VoidLookups = s.Lookups+lookups, s.VoidLookups+voids
	}
	w.findLoops()
	if s.Lookups > maxLookups {
		w.addProblem("the SPF record is invalid because it needs %d DNS lookups and the limit is %d; %s", s.Lookups, maxLookups, s.costliestTermHint())
	}
	if s.VoidLookups > maxVoidLookups {
		w.addProblem("the SPF record causes %d void lookups (DNS lookups with no result), and the limit is %d", s.VoidLookups, maxVoidLookups)
	}
	return s
}

// costliestTermHint returns advice about the top-level term that causes the most lookups.
func (s *SPF) costliestTermHint() string {
	var costliest Term
	for _, t := range s.Terms {
		if t.Depth == 0 && t.Lookups > costliest.Lookups {
			costliest = t
		}
	}
	return fmt.Sprintf("%s alone needs %d, so replace it with its IP addresses or remove it", costliest.Text, costliest.Lookups)
}

// spfWalker holds the state of one ReadSPF call.
type spfWalker struct {
	ctx    context.Context
	dns    host.DNS
	result *SPF
	cache  map[string][]string // SPF records, by lowercase domain
}

func newSPFWalker(ctx context.Context, dns host.DNS, domain string) *spfWalker {
	return &spfWalker{ctx: ctx, dns: dns, result: &SPF{Domain: domain}, cache: map[string][]string{}}
}

func (w *spfWalker) addProblem(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(w.result.Problems, text) {
		w.result.Problems = append(w.result.Problems, text)
	}
}

// lookupRecords returns the SPF records of a domain.
func (w *spfWalker) lookupRecords(domain string) (out []string) {
	if records, ok := w.cache[strings.ToLower(domain)]; ok {
		return records
	}
	txts, err := w.dns.TXT(w.ctx, domain)
	if w.recordFailure(domain, err) {
		return nil
	}
	for _, r := range txts {
		if msgauth.IsSPF(r) {
			out = append(out, r)
		}
	}
	w.cache[strings.ToLower(domain)] = out
	return out
}

// recordFailure reports whether err is a temporary DNS failure, and stores it in the result if so.
func (w *spfWalker) recordFailure(name string, err error) bool {
	if err == nil || host.IsNotFound(err) {
		return false
	}
	w.result.LookupError = fmt.Sprintf("DNS lookup for %s failed: %v", name, err)
	return true
}

// walkRecord analyzes one record and returns its lookup counts. chain is the include path that ends in domain.
func (w *spfWalker) walkRecord(domain, record string, chain []string) (lookups, voids int) {
	if badTerm := msgauth.InvalidSPFTerm(record); badTerm != "" {
		w.addProblem("the SPF record of %s has a syntax error in %q, which invalidates the whole record", domain, badTerm)
		return 0, 0
	}
	sawAll := false
	var redirect string
	for _, text := range strings.Fields(record)[1:] {
		if len(w.result.Terms) >= maxTerms || w.result.LookupError != "" {
			return lookups, voids
		}
		i := len(w.result.Terms)
		w.result.Terms = append(w.result.Terms, Term{Text: text, Depth: len(chain) - 1})
		name, value := splitTerm(text)
		var cost Term
		switch {
		case name == "redirect":
			redirect = value
			continue
		case sawAll && name != "exp":
			cost.Note = "ignored because it follows \"all\""
		case name == "all":
			sawAll = true
			if text[0] != '-' && text[0] != '~' && text[0] != '?' {
				w.addProblem("the SPF record of %s ends in +all, which allows anyone to send mail for the domain", domain)
			}
		default:
			cost = w.walkTerm(domain, name, value, chain)
		}
		w.addCost(i, cost, &lookups, &voids)
	}
	if redirect != "" {
		i := slices.IndexFunc(w.result.Terms, func(t Term) bool {
			n, v := splitTerm(t.Text)
			return t.Depth == len(chain)-1 && n == "redirect" && v == redirect
		})
		cost := Term{Note: "ignored because the record contains \"all\""}
		if !sawAll {
			cost = w.walkInclude(redirect, chain)
		}
		w.addCost(i, cost, &lookups, &voids)
	}
	return lookups, voids
}

// addCost stores the cost of term i and adds it to the totals.
func (w *spfWalker) addCost(i int, cost Term, lookups, voids *int) {
	t := &w.result.Terms[i]
	t.Lookups, t.Voids, t.Note = cost.Lookups, cost.Voids, cost.Note
	*lookups, *voids = *lookups+cost.Lookups, *voids+cost.Voids
}

// splitTerm returns the name of a term, without its qualifier, and its domain argument.
func splitTerm(term string) (name, value string) {
	name = strings.TrimLeft(term, "+-~?")
	if i := strings.IndexAny(name, ":=/"); i >= 0 {
		name, value = name[:i], strings.TrimPrefix(strings.TrimPrefix(name[i:], ":"), "=")
	}
	name = strings.ToLower(name)
	if name == "a" || name == "mx" { // strip the CIDR length
		value, _, _ = strings.Cut(value, "/")
	}
	return name, strings.TrimSuffix(value, ".")
}

// walkTerm performs the lookups that a receiver would for one term, and returns their cost.
func (w *spfWalker) walkTerm(domain, name, value string, chain []string) (t Term) {
	if value == "" {
		value = domain
	}
	var err error
	switch {
	case name == "include":
		return w.walkInclude(value, chain)
	case name == "ptr":
		return Term{Lookups: 1, Note: "slow, and ignored by many receivers (RFC 7208 section 5.5)"}
	case name != "a" && name != "mx" && name != "exists":
		return Term{}
	case strings.Contains(value, "%"):
		return Term{Lookups: 1, Note: "contains a macro, so the result varies by message"}
	case name == "mx":
		_, _, err = w.dns.MX(w.ctx, value)
	default:
		_, _, err = w.dns.Addrs(w.ctx, value)
	}
	t.Lookups = 1
	if !w.recordFailure(value, err) && err != nil {
		t.Voids, t.Note = 1, "no matching DNS record for "+value
	}
	return t
}

// walkInclude analyzes the target of an include or redirect, and returns its cost.
func (w *spfWalker) walkInclude(domain string, chain []string) Term {
	t := Term{Lookups: 1}
	switch {
	case strings.Contains(domain, "%"):
		t.Note = "contains a macro, so the result varies by message"
		return t
	case slices.ContainsFunc(chain, func(d string) bool { return strings.EqualFold(d, domain) }):
		w.addProblem("the SPF record of %s is invalid because it includes itself via %s", domain, chain[len(chain)-1])
		return t
	case len(chain) > maxDepth:
		w.addProblem("SPF includes are nested more than %d levels deep", maxDepth)
		return t
	}
	records := w.lookupRecords(domain)
	switch {
	case w.result.LookupError != "":
		return t
	case len(records) == 0:
		w.addProblem("%s has no SPF record, which invalidates the record of %s that includes it", domain, chain[len(chain)-1])
		return t
	case len(records) > 1:
		w.addProblem("the included domain %s has %d SPF records, which makes all of them invalid", domain, len(records))
	}
	lookups, voids := w.walkRecord(domain, records[0], append(slices.Clip(chain), domain))
	t.Lookups, t.Voids = t.Lookups+lookups, voids
	return t
}

// Candidates returns the record that the domain should publish, ending in -all (strict) and in ~all (soft). It
// keeps the published mechanisms and adds the missing addresses. If include is not empty, it names a record to
// include instead of listing those addresses; see UsableInclude.
//
// Includes that lead back to the domain are left out. Both results are empty if DNS could not be read, because a
// record without the published mechanisms would cut off the domain's other senders.
func (s *SPF) Candidates(missing []netip.Addr, include string) (strict, soft string) {
	if s.LookupError != "" {
		return "", ""
	}
	terms := []string{"v=spf1"}
	add := func(t string) {
		if !slices.ContainsFunc(terms, func(o string) bool { return strings.EqualFold(o, t) }) {
			terms = append(terms, t)
		}
	}
	if include != "" && !s.isOwnDomain(include) && len(missing) > 0 {
		add("include:" + include)
		missing = nil
	}
	for _, a := range missing {
		if a = a.Unmap(); a.Is4() {
			add("ip4:" + a.String())
		} else {
			add("ip6:" + a.String())
		}
	}
	for _, r := range s.Records {
		for _, t := range strings.Fields(r)[1:] {
			name, value := splitTerm(t)
			if name == "all" {
				break
			}
			switch {
			case msgauth.InvalidSPFTerm("v=spf1 "+t) != "":
			case (name == "include" || name == "redirect") && (s.isOwnDomain(value) || slices.Contains(s.loops, strings.ToLower(value))):
			case name == "redirect":
				add("include:" + value)
			case name != "exp":
				add(t)
			}
		}
	}
	text := strings.Join(terms, " ")
	return text + " -all", text + " ~all"
}

// Recommended returns the strict candidate if the published record has -all, and the soft one otherwise. A domain
// without a strict record may have other senders, such as a web shop or a previous provider, whose mail must not be
// rejected.
func (s *SPF) Recommended(missing []netip.Addr, include string) string {
	strict, soft := s.Candidates(missing, include)
	if len(s.Records) == 1 && slices.ContainsFunc(strings.Fields(s.Records[0]), func(t string) bool { return strings.EqualFold(t, "-all") }) {
		return strict
	}
	return soft
}
