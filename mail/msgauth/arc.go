package msgauth

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"hash"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/mail"
)

// Chain is what the servers say that have passed a message on, each of which has sealed what
// it saw (RFC 8617). That it passes proves who has sealed it, and no more: whoever wants to
// can seal.
type Chain struct {
	Result  Result
	Words   string        // why it does not pass
	Sealers []mail.Domain // the first one first
	// Vouched are the author domains for which a sealer on our list saw DMARC pass, and from
	// whom the message came to us by such sealers only. It is empty if the chain does not pass.
	Vouched []mail.Domain
}

// sets are the ARC fields of a message as they stand there.
type sets struct{ seals, signatures, results []field }

func (s *sets) any() bool { return len(s.seals)+len(s.signatures)+len(s.results) > 0 }

// set is what one server has added.
type set struct {
	seal, signature, results field

	tags             tags // of the seal
	domain, selector string
	algorithm        string
	text             []byte
	fault            *fault
}

// chain is a complete one, in order; or the reason why there is none.
type chain struct {
	sets  []*set
	fault *fault
}

// signatures finds what a message is signed with.
func (h *Header) signatures() (dkim []field, arc sets) {
	for _, f := range h.fields {
		switch {
		case f.colon < len("ARC-Seal"):
		case f.is("dkim-signature"):
			if len(dkim) < maxFound {
				dkim = append(dkim, f)
			}
		case f.is("arc-seal"):
			arc.seals = append(arc.seals, f)
		case f.is("arc-message-signature"):
			arc.signatures = append(arc.signatures, f)
		case f.is("arc-authentication-results"):
			arc.results = append(arc.results, f)
		}
	}
	if len(dkim) > maxSignatures {
		dkim = h.choose(dkim)
	}
	return dkim, arc
}

// choose finds the signatures that are looked at where there are too many. Whoever passes a message
// on signs above the others: so those come first that may stand for an author.
func (h *Header) choose(dkim []field) []field {
	authors, _, _ := h.authors()
	var stand, rest []field
	for _, f := range dkim {
		t, _ := readTags(string(f.value()))
		d, _ := domain(dense(t.get("d")))
		if d != "" && slices.ContainsFunc(authors, func(a mail.Domain) bool { return below(a, d) || below(d, a) }) {
			stand = append(stand, f)
		} else {
			rest = append(rest, f)
		}
	}
	return append(stand, rest...)[:maxSignatures]
}

// read puts the sets in order, and gives the newest signature of the message for a check: the
// older ones may be wrong, for others have changed the message since.
func (s *sets) read() (chain, *signature) {
	n := len(s.seals)
	if !s.any() {
		return chain{}, nil
	}
	broken := func(words string) (chain, *signature) { return chain{fault: faulty(Fail, "%s", words)}, nil }
	if n > maxSets || len(s.signatures) != n || len(s.results) != n {
		return broken("too many ARC sets, or an incomplete set")
	}
	list := make([]*set, n)
	for i := range list {
		list[i] = new(set)
	}
	for kind, fields := range [][]field{s.seals, s.signatures, s.results} {
		for _, f := range fields {
			i := instance(f, kind == 2)
			if i < 1 || i > n {
				return broken("missing or invalid ARC instance number")
			}
			at := []*field{&list[i-1].seal, &list[i-1].signature, &list[i-1].results}[kind]
			if at.raw != nil {
				return broken("duplicate header in ARC set")
			}
			*at = f
		}
	}
	for i, one := range list {
		if one.fault = one.read(i == 0); one.fault != nil {
			return chain{sets: list, fault: one.fault}, nil
		}
	}
	newest := readSignature(list[n-1].signature)
	if newest.fault == nil && slices.Contains(newest.names, "arc-seal") { // RFC 8617 section 4.1.2
		newest.fault = faulty(Fail, "ARC-Message-Signature covers an ARC-Seal")
	}
	return chain{sets: list}, newest
}

// instance is the number of a set; zero if there is none. Results begin with it, and are no
// list of tags behind it.
func instance(f field, results bool) int {
	var number string
	if results {
		first, _, ended := strings.Cut(string(f.value()), ";")
		name, value, ok := strings.Cut(first, "=")
		if !ended || !ok || strings.Trim(name, blanks) != "i" {
			return 0
		}
		number = strings.Trim(value, blanks)
	} else {
		t, err := readTags(string(f.value()))
		if err != nil {
			return 0
		}
		number = t.get("i")
	}
	n, err := strconv.ParseUint(number, 10, 8)
	if err != nil {
		return 0
	}
	return int(n)
}

// read reads the seal.
func (s *set) read(first bool) *fault {
	t, err := readTags(string(s.seal.value()))
	if err != nil {
		return faulty(Fail, "malformed ARC-Seal: %v", err)
	}
	s.tags = t
	s.domain, s.selector, s.algorithm = readNames(t)
	if s.domain == "" || !isSelector(s.selector) {
		return faulty(Fail, "ARC-Seal has no domain or selector")
	}
	if _, has := t.find("h"); has { // RFC 8617 section 4.1.3
		return faulty(Fail, "ARC-Seal must not have an h= tag")
	}
	want := "pass"
	if first {
		want = "none"
	}
	if cv := strings.ToLower(t.get("cv")); cv != want {
		return faulty(Fail, "ARC-Seal has unexpected chain validation status %.10q", cv)
	}
	if s.text, err = base64.StdEncoding.DecodeString(dense(t.get("b"))); err != nil || len(s.text) == 0 {
		return faulty(Fail, "ARC-Seal is not valid base64")
	}
	return nil
}

// chain checks the seals, and whether anybody whom we believe has vouched for an author.
// newest is the signature of the message, which has been checked.
func (a *Asker) chain(ctx context.Context, c chain, newest *signature) Chain {
	if len(c.sets) == 0 && c.fault == nil {
		return Chain{Result: None}
	}
	out := Chain{Result: Pass}
	for _, s := range c.sets {
		out.Sealers = append(out.Sealers, mail.Domain(s.domain))
	}
	fault := c.fault
	if fault == nil {
		fault = newest.fault
	}
	if fault == nil {
		fault = a.seals(ctx, c.sets)
	}
	if fault != nil {
		out.Result, out.Words = Fail, fault.words // RFC 8617 section 4.4 knows none, fail and pass
		if fault.result == TempError {
			out.Result = TempError
		}
		return out
	}
	for _, s := range slices.Backward(c.sets) {
		if !slices.Contains(a.set.Sealers, mail.Domain(s.domain)) {
			break
		}
		out.Vouched = append(out.Vouched, vouched(string(s.results.value()))...)
	}
	return out
}

// seals checks the seal of each set. It covers the sets before it, and its own.
func (a *Asker) seals(ctx context.Context, list []*set) *fault {
	keys := make([]*signature, len(list))
	for i, s := range list {
		keys[i] = &signature{domain: s.domain, selector: s.selector}
	}
	a.keys(ctx, keys)
	sum := sha256.New()
	var buf []byte
	for i, s := range list {
		if keys[i].fault != nil {
			return keys[i].fault
		}
		buf = appendField(buf[:0], s.results, true)
		buf = appendField(buf, s.signature, true)
		sum.Write(buf)
		own, err := sum.(hash.Cloner).Clone()
		if err != nil {
			return faulty(TempError, "cannot verify ARC-Seal: %v", err)
		}
		own.Write(appendSignature(buf[:0], s.seal, true))
		if f := keys[i].key.check(s.algorithm, own.(hash.Hash).Sum(nil), s.text); f != nil {
			return f
		}
		sum.Write(appendField(buf[:0], s.seal, true))
	}
	return nil
}
