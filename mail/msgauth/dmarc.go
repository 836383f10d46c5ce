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
	Words  string // why it does not pass
	// Wish is what the authors' domains ask for if it fails: the strictest of those that do
	// not pass, or of all if all do.
	Wish    Wish
	Authors []Author // each domain in From, once
	// Vouched says that it fails here, but that a sealer on our list saw each author pass
	// before the message was passed on.
	Vouched bool
}

// Author is a domain in From.
type Author struct {
	Domain mail.Domain
	Result Result // None: it has no policy
	Words  string // why it does not pass
	Wish   Wish
	// What has proved this domain or its organisation, with a policy or without one.
	SPF, DKIM bool
	Open      bool // DNS did not answer for all that might prove it
}

// identity is a domain that SPF or DKIM has proved, or might have if DNS had answered.
type identity struct {
	domain mail.Domain
	spf    bool
	open   bool // DNS did not answer
}

// dmarc asks for each author. One alone decides. Of several each must pass, or the message
// fails, for nobody knows which of them a mail program shows (section 11.5).
func (a *Asker) dmarc(ctx context.Context, h *Header, s SPF, signed []Signature, arc Chain, owned []mail.Domain) DMARC {
	ctx, cancel := context.WithTimeout(ctx, a.set.Time)
	defer cancel()
	authors, froms, odd := h.authors()
	out := DMARC{Result: None}
	if len(authors) == 0 && odd == nil {
		odd = errors.New("no From address")
	}
	var known []identity
	if s.Result == Pass || s.Result == TempError {
		known = append(known, identity{s.Domain, true, s.Result == TempError})
	}
	for _, k := range signed {
		// A signature that does not cover each From field says nothing of the one that is shown.
		if (k.Result == Pass || k.Result == TempError) && k.Domain != "" && k.froms >= froms {
			known = append(known, identity{k.Domain, false, k.Result == TempError})
		}
	}
	var all, bad Wish
	count := map[Result]int{}
	vouched := odd == nil
	for _, d := range authors {
		proofs := known
		if slices.Contains(owned, d) {
			proofs = append(slices.Clip(known), identity{domain: d, spf: true})
		}
		one := a.author(ctx, d, proofs)
		out.Authors = append(out.Authors, one)
		count[one.Result]++
		all = max(all, one.Wish)
		if one.Result != Pass {
			bad = max(bad, one.Wish)
			vouched = vouched && slices.Contains(arc.Vouched, d)
		}
	}
	switch n := len(authors); {
	case n == 1 && odd == nil:
		out.Result, out.Words, out.Wish = out.Authors[0].Result, out.Authors[0].Words, all
	case count[Pass] == n && odd == nil:
		out.Result, out.Wish = Pass, all
	case count[Pass]+count[TempError] == n && odd == nil:
		out.Result, out.Wish, out.Words = TempError, bad, "DNS lookup failed for some From domains"
	default:
		out.Result, out.Wish, out.Words = Fail, bad, fmt.Sprintf("of %d From domains, %d passed", n, count[Pass])
		if odd != nil {
			out.Words = odd.Error()
		}
		if bad == 0 && count[Pass] == n {
			out.Wish = all
		}
	}
	out.Vouched = out.Result == Fail && vouched
	return out
}

// author asks whether any identity that is known belongs to the domain of an author.
func (a *Asker) author(ctx context.Context, d mail.Domain, known []identity) Author {
	r, err := a.policy(ctx, d)
	out := Author{Domain: d, Wish: r.p, Open: err != nil}
	for _, k := range known {
		strict := err != nil || k.spf && r.strictSPF || !k.spf && r.strictDKIM
		aligned, silent := a.aligned(ctx, d, k.domain, strict)
		switch {
		case silent != nil || aligned && k.open:
			out.Open = true
		case aligned && k.spf:
			out.SPF = true
		case aligned:
			out.DKIM = true
		}
	}
	switch {
	case err != nil:
		out.Result, out.Words = TempError, "DNS lookup failed for the From domain"
	case r.void:
		out.Result, out.Words = None, "the From domain has no DMARC policy"
	case out.SPF || out.DKIM:
		out.Result = Pass
	case out.Open:
		out.Result, out.Words = TempError, "a DNS lookup for SPF, DKIM or alignment failed"
	default:
		out.Result, out.Words = Fail, "neither SPF nor DKIM passed for the From domain"
	}
	return out
}

// aligned says whether two domains are the same, or of one organisation unless it must be
// strict (section 4.4). An organisation is at or above its domains, so that others need no
// questions: a stranger cannot make us ask for his names.
func (a *Asker) aligned(ctx context.Context, author, other mail.Domain, strict bool) (bool, error) {
	if strict || author == other {
		return author == other, nil
	}
	own, err := a.organisation(ctx, author)
	if err != nil || !below(other, own) {
		return false, err
	}
	its, err := a.organisation(ctx, other)
	return err == nil && its == own, err
}

// below says whether d is top or a domain below it.
func below(d, top mail.Domain) bool {
	return d == top || strings.HasSuffix(string(d), "."+string(top))
}

// policy finds the record that applies to an author's domain, with the wish for it in p
// (section 4.10.1). It is void if there is none.
func (a *Asker) policy(ctx context.Context, d mail.Domain) (record, error) {
	r, ok, err := a.record(ctx, d)
	if err != nil || ok {
		return r, err
	}
	way, err := a.walk(ctx, d)
	if err != nil || len(way) == 0 {
		return record{void: true}, err
	}
	top := way[len(way)-1] // it is a suffix that others register in, if the organisation has none
	own := organisation(d, way)
	for _, s := range way {
		if s.domain == own {
			top = s
		}
	}
	r = top.record
	r.p = r.sp
	if r.np != r.sp {
		if _, err := a.dns.TXT(ctx, string(d)); errors.Is(err, host.ErrNoName) {
			r.p = r.np
		} else if err != nil && !host.IsNotFound(err) {
			return r, err
		}
	}
	return r, nil
}

// record gives the record of one domain. Several are as good as none.
func (a *Asker) record(ctx context.Context, d mail.Domain) (record, bool, error) {
	list, err := a.dns.TXT(ctx, "_dmarc."+string(d))
	if err != nil && !host.IsNotFound(err) {
		return record{}, false, err
	}
	var found record
	n := 0
	for _, s := range list {
		if r, ok := readRecord(s); ok {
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

// step is a record on the way up.
type step struct {
	domain mail.Domain
	record record
}

// maxSteps is how many names are asked for on one way (section 4.10).
const maxSteps = 8

// walk goes up the tree of names and gives the records that it finds, from the longest name
// to the shortest.
func (a *Asker) walk(ctx context.Context, d mail.Domain) ([]step, error) {
	var way []step
	for {
		r, ok, err := a.record(ctx, d)
		if err != nil {
			return nil, err
		}
		if ok {
			way = append(way, step{d, r})
			if r.psd != 'u' {
				return way, nil
			}
		}
		_, rest, more := strings.Cut(string(d), ".")
		if !more {
			return way, nil
		}
		d = last(mail.Domain(rest), maxSteps-1)
	}
}

// last is d with its last labels only, n at most.
func last(d mail.Domain, n int) mail.Domain {
	for i := len(d) - 1; i >= 0; i-- {
		if d[i] == '.' {
			if n--; n == 0 {
				return d[i+1:]
			}
		}
	}
	return d
}

// organisation finds to whom a domain belongs.
func (a *Asker) organisation(ctx context.Context, d mail.Domain) (mail.Domain, error) {
	way, err := a.walk(ctx, d)
	return organisation(d, way), err
}

// organisation is the choice of section 4.10.2 from the records on the way up from d.
func organisation(d mail.Domain, way []step) mail.Domain {
	for _, s := range way {
		switch {
		case s.record.psd == 'n':
			return s.domain
		case s.record.psd == 'y': // the name below it, or d itself if it is d's
			return last(d, strings.Count(string(s.domain), ".")+2)
		}
	}
	if len(way) == 0 {
		return d
	}
	return way[len(way)-1].domain
}
