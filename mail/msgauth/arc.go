package msgauth

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"hash"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/mail"
)

// ARC is the result of verifying the chain of authentication results that forwarders have sealed (RFC 8617). Pass
// proves only who sealed the message, because anyone can add a seal.
type ARC struct {
	Result  Result
	Reason  string        // why the result is not Pass
	Sealers []mail.Domain // oldest first
	// Vouched lists the author domains for which a trusted sealer recorded a DMARC pass, provided that all later
	// sealers are also trusted. It is empty if the chain does not pass.
	Vouched []mail.Domain
}

// arcHeaders holds the unparsed ARC header fields of a message.
type arcHeaders struct{ seals, signatures, results []field }

func (s *arcHeaders) isPresent() bool { return len(s.seals)+len(s.signatures)+len(s.results) > 0 }

// arcSet is the three ARC headers that one server added.
type arcSet struct {
	seal, signature, results field

	tags             tags // tags of the ARC-Seal
	domain, selector string
	algorithm        string
	sig              []byte
	failure          *failure
}

// arcChain holds the ARC sets in instance order, or the reason why the chain is invalid.
type arcChain struct {
	sets    []*arcSet
	failure *failure
}

// signatureFields returns the DKIM-Signature and ARC headers to verify.
func (h *Header) signatureFields() (dkim []field, arc arcHeaders) {
	for _, f := range h.fields {
		switch {
		case f.colon < len("ARC-Seal"):
		case f.hasName("dkim-signature"):
			if len(dkim) < maxSignatureCandidates {
				dkim = append(dkim, f)
			}
		case f.hasName("arc-seal"):
			arc.seals = append(arc.seals, f)
		case f.hasName("arc-message-signature"):
			arc.signatures = append(arc.signatures, f)
		case f.hasName("arc-authentication-results"):
			arc.results = append(arc.results, f)
		}
	}
	if len(dkim) > maxSignatures {
		dkim = h.selectSignatures(dkim)
	}
	return dkim, arc
}

// selectSignatures chooses maxSignatures signatures to verify when there are more. It prefers signatures that may
// align with an author domain, because forwarders add theirs above the author's.
func (h *Header) selectSignatures(dkim []field) []field {
	authors, _, _ := h.authorDomains()
	var aligned, rest []field
	for _, f := range dkim {
		t, _ := parseTags(string(f.value()))
		d, _ := parseDomain(stripSpace(t.get("d")))
		if d != "" && slices.ContainsFunc(authors, func(a mail.Domain) bool { return isWithin(a, d) || isWithin(d, a) }) {
			aligned = append(aligned, f)
		} else {
			rest = append(rest, f)
		}
	}
	return append(aligned, rest...)[:maxSignatures]
}

// parse orders the ARC sets and returns the newest ARC-Message-Signature for verification. Older ones may be
// invalid, because later servers may have modified the message.
func (s *arcHeaders) parse(arrived time.Time) (arcChain, *signature) {
	n := len(s.seals)
	if !s.isPresent() {
		return arcChain{}, nil
	}
	fail := func(reason string) (arcChain, *signature) { return arcChain{failure: failf(Fail, "%s", reason)}, nil }
	if n > maxARCSets || len(s.signatures) != n || len(s.results) != n {
		return fail("too many ARC sets, or an incomplete set")
	}
	list := make([]*arcSet, n)
	for i := range list {
		list[i] = new(arcSet)
	}
	for kind, fields := range [][]field{s.seals, s.signatures, s.results} {
		for _, f := range fields {
			i := arcInstance(f, kind == 2)
			if i < 1 || i > n {
				return fail("missing or invalid ARC instance number")
			}
			slot := []*field{&list[i-1].seal, &list[i-1].signature, &list[i-1].results}[kind]
			if slot.raw != nil {
				return fail("duplicate header in ARC set")
			}
			*slot = f
		}
	}
	for i, set := range list {
		if set.failure = set.parseSeal(i == 0); set.failure != nil {
			return arcChain{sets: list, failure: set.failure}, nil
		}
	}
	newest := parseSignature(list[n-1].signature, arrived)
	if newest.failure == nil && slices.Contains(newest.headerNames, "arc-seal") { // RFC 8617 section 4.1.2
		newest.failure = failf(Fail, "ARC-Message-Signature covers an ARC-Seal")
	}
	return arcChain{sets: list}, newest
}

// arcInstance returns the instance number (i=) of an ARC header, or 0 if it has none. ARC-Authentication-Results
// starts with the number, but the rest of it is not a tag list.
func arcInstance(f field, isResults bool) int {
	var number string
	if isResults {
		first, _, ended := strings.Cut(string(f.value()), ";")
		name, value, ok := strings.Cut(first, "=")
		if !ended || !ok || strings.Trim(name, whitespace) != "i" {
			return 0
		}
		number = strings.Trim(value, whitespace)
	} else {
		t, err := parseTags(string(f.value()))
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

// parseSeal parses and validates the tags of the set's ARC-Seal.
func (s *arcSet) parseSeal(first bool) *failure {
	t, err := parseTags(string(s.seal.value()))
	if err != nil {
		return failf(Fail, "malformed ARC-Seal: %v", err)
	}
	s.tags = t
	s.domain, s.selector, s.algorithm = parseSigner(t)
	if s.domain == "" || !isSelector(s.selector) {
		return failf(Fail, "ARC-Seal has no domain or selector")
	}
	if _, has := t.find("h"); has { // RFC 8617 section 4.1.3
		return failf(Fail, "ARC-Seal must not have an h= tag")
	}
	want := "pass"
	if first {
		want = "none"
	}
	if cv := strings.ToLower(t.get("cv")); cv != want {
		return failf(Fail, "ARC-Seal has unexpected chain validation status %.10q", cv)
	}
	if s.sig, err = base64.StdEncoding.DecodeString(stripSpace(t.get("b"))); err != nil || len(s.sig) == 0 {
		return failf(Fail, "ARC-Seal is not valid base64")
	}
	return nil
}

// verifyARC verifies the seals and collects the author domains for which trusted sealers vouch. newest is the
// latest ARC-Message-Signature, which must already have been checked.
func (v *Verifier) verifyARC(ctx context.Context, c arcChain, newest *signature) ARC {
	if len(c.sets) == 0 && c.failure == nil {
		return ARC{Result: None}
	}
	out := ARC{Result: Pass}
	for _, s := range c.sets {
		out.Sealers = append(out.Sealers, mail.Domain(s.domain))
	}
	fail := c.failure
	if fail == nil {
		fail = newest.failure
	}
	if fail == nil {
		fail = v.verifySeals(ctx, c.sets)
	}
	if fail != nil {
		out.Result, out.Reason = Fail, fail.reason // RFC 8617 section 4.4 defines only none, fail and pass
		if fail.result == TempError {
			out.Result = TempError
		}
		return out
	}
	for _, s := range slices.Backward(c.sets) {
		if !slices.Contains(v.settings.TrustedSealers, mail.Domain(s.domain)) {
			break
		}
		out.Vouched = append(out.Vouched, dmarcPassDomains(string(s.results.value()))...)
	}
	return out
}

// verifySeals verifies each ARC-Seal, which covers its own set and all earlier ones.
func (v *Verifier) verifySeals(ctx context.Context, list []*arcSet) *failure {
	keys := make([]*signature, len(list))
	for i, s := range list {
		keys[i] = &signature{domain: s.domain, selector: s.selector}
	}
	v.fetchKeys(ctx, keys)
	sum := sha256.New()
	var buf []byte
	for i, s := range list {
		if keys[i].failure != nil {
			return keys[i].failure
		}
		buf = appendField(buf[:0], s.results, true)
		buf = appendField(buf, s.signature, true)
		sum.Write(buf)
		sealHash, err := sum.(hash.Cloner).Clone()
		if err != nil {
			return failf(TempError, "cannot verify ARC-Seal: %v", err)
		}
		sealHash.Write(appendSignature(buf[:0], s.seal, true))
		if f := keys[i].key.verify(s.algorithm, sealHash.(hash.Hash).Sum(nil), s.sig); f != nil {
			return f
		}
		sum.Write(appendField(buf[:0], s.seal, true))
	}
	return nil
}
