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

// What receivers allow (RFC 7208 section 4.6.4). One more look-up, and the record counts for nothing.
const (
	mostLookups = 10
	mostVoids   = 2
)

// Bounds of what is looked at. No record that works comes near them.
const (
	maxTerms = 200
	maxDepth = 10
)

// Term is a part of an SPF record, or of one that it includes.
type Term struct {
	Text    string
	Depth   int    // 0: of the domain's own record
	Lookups int    // that it costs, with those below it
	Voids   int    // of these, the ones that find nothing
	Note    string // what is odd about it
}

// SPF is a domain's live record, and what it costs those who check it.
type SPF struct {
	Domain   string
	Records  []string // there must be one
	Terms    []Term
	Lookups  int
	Voids    int
	Problems []string // each makes it void, or useless
	Unknown  string   // why DNS does not say now; empty: it does
}

// ReadSPF walks through the record of a domain as for a client that no term lets pass: then each
// question has to be asked.
func ReadSPF(ctx context.Context, dns host.DNS, domain string) *SPF {
	w := walk{ctx: ctx, dns: dns, out: &SPF{Domain: domain}}
	s := w.out
	s.Records = w.records(domain)
	switch {
	case s.Unknown != "":
		return s
	case len(s.Records) == 0:
		w.problem("%s has no SPF record%s", domain, astray(ctx, dns, domain, domain, msgauth.IsSPF))
		return s
	case len(s.Records) > 1:
		w.problem("%s has %d SPF records, which makes all of them invalid; merge them into one", domain, len(s.Records))
	}
	for _, r := range s.Records {
		lookups, voids := w.record(domain, r, []string{domain})
		s.Lookups, s.Voids = s.Lookups+lookups, s.Voids+voids
	}
	if s.Lookups > mostLookups {
		w.problem("the SPF record is invalid because it needs %d DNS lookups and the limit is %d; %s", s.Lookups, mostLookups, s.dearest())
	}
	if s.Voids > mostVoids {
		w.problem("the SPF record causes %d void lookups (DNS lookups with no result), and the limit is %d", s.Voids, mostVoids)
	}
	return s
}

// dearest says where to begin.
func (s *SPF) dearest() string {
	var most Term
	for _, t := range s.Terms {
		if t.Depth == 0 && t.Lookups > most.Lookups {
			most = t
		}
	}
	return fmt.Sprintf("%s alone needs %d, so replace it with its IP addresses or remove it", most.Text, most.Lookups)
}

// walk is one reading of a record.
type walk struct {
	ctx context.Context
	dns host.DNS
	out *SPF
}

func (w *walk) problem(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(w.out.Problems, text) {
		w.out.Problems = append(w.out.Problems, text)
	}
}

// records gives the SPF records of a domain.
func (w *walk) records(domain string) (out []string) {
	all, err := w.dns.TXT(w.ctx, domain)
	if w.fails(domain, err) {
		return nil
	}
	for _, r := range all {
		if msgauth.IsSPF(r) {
			out = append(out, r)
		}
	}
	return out
}

// fails notes that DNS has no answer now.
func (w *walk) fails(name string, err error) bool {
	if err == nil || host.IsNotFound(err) {
		return false
	}
	w.out.Unknown = fmt.Sprintf("DNS lookup for %s failed: %v", name, err)
	return true
}

// record walks through one. above are the domains that have led to it, and its own.
func (w *walk) record(domain, record string, above []string) (lookups, voids int) {
	if wrong := msgauth.InvalidSPFTerm(record); wrong != "" {
		w.problem("the SPF record of %s has a syntax error in %q, which invalidates the whole record", domain, wrong)
		return 0, 0
	}
	ended := false
	var redirect string
	for _, text := range strings.Fields(record)[1:] {
		if len(w.out.Terms) >= maxTerms || w.out.Unknown != "" {
			return lookups, voids
		}
		at := len(w.out.Terms)
		w.out.Terms = append(w.out.Terms, Term{Text: text, Depth: len(above) - 1})
		name, value := split(text)
		var one Term
		switch {
		case name == "redirect":
			redirect = value
			continue
		case ended && name != "exp":
			one.Note = "ignored because it follows \"all\""
		case name == "all":
			ended = true
			if text[0] != '-' && text[0] != '~' && text[0] != '?' {
				w.problem("the SPF record of %s ends in +all, which allows anyone to send mail for the domain", domain)
			}
		default:
			one = w.term(domain, name, value, above)
		}
		w.cost(at, one, &lookups, &voids)
	}
	if redirect != "" {
		at := slices.IndexFunc(w.out.Terms, func(t Term) bool {
			n, v := split(t.Text)
			return t.Depth == len(above)-1 && n == "redirect" && v == redirect
		})
		one := Term{Note: "ignored because the record contains \"all\""}
		if !ended {
			one = w.below(redirect, above)
		}
		w.cost(at, one, &lookups, &voids)
	}
	return lookups, voids
}

// cost notes what a term has cost.
func (w *walk) cost(at int, one Term, lookups, voids *int) {
	t := &w.out.Terms[at]
	t.Lookups, t.Voids, t.Note = one.Lookups, one.Voids, one.Note
	*lookups, *voids = *lookups+one.Lookups, *voids+one.Voids
}

// split parts a term into its name and the domain that it names.
func split(term string) (name, value string) {
	name = strings.TrimLeft(term, "+-~?")
	if at := strings.IndexAny(name, ":=/"); at >= 0 {
		name, value = name[:at], strings.TrimPrefix(strings.TrimPrefix(name[at:], ":"), "=")
	}
	name = strings.ToLower(name)
	if name == "a" || name == "mx" { // what is behind a slash is the size of a network
		value, _, _ = strings.Cut(value, "/")
	}
	return name, strings.TrimSuffix(value, ".")
}

// term asks what a receiver would have to ask.
func (w *walk) term(domain, name, value string, above []string) (t Term) {
	if value == "" {
		value = domain
	}
	var err error
	switch {
	case name == "include":
		return w.below(value, above)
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
	if !w.fails(value, err) && err != nil {
		t.Voids, t.Note = 1, "no matching DNS record for "+value
	}
	return t
}

// below walks through a record that another one names.
func (w *walk) below(domain string, above []string) Term {
	t := Term{Lookups: 1}
	switch {
	case strings.Contains(domain, "%"):
		t.Note = "contains a macro, so the result varies by message"
		return t
	case slices.ContainsFunc(above, func(d string) bool { return strings.EqualFold(d, domain) }):
		w.problem("the SPF record of %s is invalid because it includes itself via %s", domain, above[len(above)-1])
		return t
	case len(above) > maxDepth:
		w.problem("SPF includes are nested more than %d levels deep", maxDepth)
		return t
	}
	records := w.records(domain)
	switch {
	case w.out.Unknown != "":
		return t
	case len(records) == 0:
		w.problem("%s has no SPF record, which invalidates the record of %s that includes it", domain, above[len(above)-1])
		return t
	case len(records) > 1:
		w.problem("the included domain %s has %d SPF records, which makes all of them invalid", domain, len(records))
	}
	lookups, voids := w.record(domain, records[0], append(slices.Clip(above), domain))
	t.Lookups, t.Voids = t.Lookups+lookups, voids
	return t
}

// Wanted makes the record that the domain should have, strict and loose: what the live one has, and
// these addresses, or the name of a record that has them.
func (s *SPF) Wanted(missing []netip.Addr, include string) (strict, loose string) {
	terms := []string{"v=spf1"}
	add := func(t string) {
		if !slices.ContainsFunc(terms, func(o string) bool { return strings.EqualFold(o, t) }) {
			terms = append(terms, t)
		}
	}
	if include != "" && len(missing) > 0 {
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
			name, value := split(t)
			if name == "all" {
				break
			}
			switch {
			case msgauth.InvalidSPFTerm("v=spf1 "+t) != "":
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

// Advised is the one of these that is to be published: as strict as the live record. Who has none, or one that others pass,
// may have others who send for him, such as a web shop or the provider before, and their mail is not to be refused.
func (s *SPF) Advised(missing []netip.Addr, include string) string {
	strict, loose := s.Wanted(missing, include)
	if len(s.Records) == 1 && slices.ContainsFunc(strings.Fields(s.Records[0]), func(t string) bool { return strings.EqualFold(t, "-all") }) {
		return strict
	}
	return loose
}
