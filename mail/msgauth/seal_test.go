package msgauth

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/mail"
)

// addARCSet adds an ARC set with the given results to a message, as a server at domain would.
func addARCSet(t *testing.T, m, domain, results string) string {
	t.Helper()
	h, body := readHeader(strings.NewReader(m), 0, nil)
	_, old := h.signatureFields()
	n := len(old.seals) + 1
	cv := "none"
	if n > 1 {
		cv = "pass"
	}
	bufs := new(bodyBuffers)
	sum := bufs.newHash(true)
	if err := bufs.hashBody(t.Context(), body, sum); err != nil {
		t.Fatal(err)
	}
	sign := func(text []byte) string {
		s := sha256.Sum256(text)
		b, err := rsa.SignPKCS1v15(rand.Reader, rsaKey(), crypto.SHA256, s[:])
		if err != nil {
			t.Fatal(err)
		}
		return base64.StdEncoding.EncodeToString(b) + "\r\n"
	}
	toField := func(s string) field { return field{[]byte(s), strings.IndexByte(s, ':')} }
	aar := fmt.Sprintf("ARC-Authentication-Results: i=%d; %s; %s\r\n", n, domain, results)
	ams := fmt.Sprintf("ARC-Message-Signature: i=%d; a=rsa-sha256; c=relaxed/relaxed; d=%s; s=s; h=from:subject; bh=%s;\r\n b=",
		n, domain, base64.StdEncoding.EncodeToString(sum.sum()))
	s := &signature{field: toField(ams), headerNames: []string{"from", "subject"}}
	var text []byte
	names := h.index()
	for _, name := range s.headerNames {
		text = appendField(text, h.fields[names.last[name]], true)
	}
	ams += sign(appendSignature(text, s.field, true))
	as := fmt.Sprintf("ARC-Seal: i=%d; a=rsa-sha256; cv=%s; d=%s; s=s; b=", n, cv, domain)
	text = nil
	for i := range old.seals { // the newest set comes first in the header
		for _, f := range []field{old.results[n-2-i], old.signatures[n-2-i], old.seals[n-2-i]} {
			text = appendField(text, f, true)
		}
	}
	text = appendField(appendField(text, toField(aar), true), toField(ams), true)
	as += sign(appendSignature(text, toField(as), true))
	return as + ams + aar + m
}

func TestOnlySealersOnOurListCanVouch(t *testing.T) {
	z := newZone("_dmarc.bank.example v=DMARC1; p=reject")
	for _, d := range []string{"list.example", "relay.example", "evil.example"} {
		z.txt["s._domainkey."+d] = []string{rsaRecord(&rsaKey().PublicKey)}
	}
	v := New(z, Settings{AuthservID: "mx.example.net", TrustedSealers: []mail.Domain{"list.example", "relay.example"}})
	passResults := "dkim=pass (good; dmarc=fail) header.d=bank.example; dmarc=pass (p=reject) header.from=bank.example"
	for _, c := range []struct {
		name    string
		hops    []string // each forwarder's domain and its results
		vouched bool
	}{
		{"a list that we know", []string{"list.example " + passResults}, true},
		{"somebody", []string{"evil.example " + passResults}, false},
		{"a list that saw it fail", []string{"list.example dmarc=fail header.from=bank.example"}, false},
		{"a list that saw another sender pass", []string{"list.example dmarc=pass header.from=shop.example"}, false},
		{"a list that quotes", []string{`list.example x=y reason="; dmarc=pass header.from=bank.example"`}, false},
		{"two that we know", []string{"list.example " + passResults, "relay.example dmarc=fail header.from=bank.example"}, true},
		{"an untrusted sealer after a trusted one", []string{"list.example " + passResults, "evil.example arc=pass"}, false},
		{"an untrusted sealer before a trusted one", []string{"evil.example " + passResults, "list.example dmarc=fail header.from=bank.example"}, false},
		{"an untrusted sealer before a trusted one that saw a pass", []string{"evil.example x=y", "list.example " + passResults}, true},
	} {
		m := messageFrom("boss@bank.example")
		for _, hop := range c.hops {
			d, results, _ := strings.Cut(hop, " ")
			m = addARCSet(t, m, d, results)
		}
		p := v.Verify(t.Context(), message(m))
		if p.ARC.Result != Pass || len(p.ARC.Sealers) != len(c.hops) || p.DMARC.Result != Fail || p.DMARC.Vouched != c.vouched {
			t.Errorf("%s: %+v %+v", c.name, p.ARC, p.DMARC)
		}
		if changed := v.Verify(t.Context(), message(m+"more")); changed.ARC.Result != Fail || changed.DMARC.Vouched {
			t.Errorf("%s, and changed since: %+v %+v", c.name, changed.ARC, changed.DMARC)
		}
	}
}

func TestARCDNSFailureIsTempError(t *testing.T) {
	m := addARCSet(t, messageFrom("a@shop.example"), "list.example", "dmarc=pass")
	p := New(newZone("s._domainkey.list.example !"), Settings{}).Verify(t.Context(), message(m))
	if p.ARC.Result != TempError {
		t.Errorf("%+v", p.ARC)
	}
}

// At most 50 sets are allowed. A longer chain fails on the count alone, without key lookups.
func TestAnEndlessChainFails(t *testing.T) {
	set := "ARC-Seal: i=%[1]d; a=rsa-sha256; cv=pass; d=a.example; s=s; b=AA==\r\nARC-Message-Signature: i=%[1]d; d=a.example\r\n" +
		"ARC-Authentication-Results: i=%[1]d; x\r\n"
	var m strings.Builder
	for i := range 3000 {
		fmt.Fprintf(&m, set, i+1)
	}
	z := newZone()
	p := New(z, Settings{}).Verify(t.Context(), message(m.String()+messageFrom("a@shop.example")))
	queries := slices.DeleteFunc(z.queries, func(s string) bool { return strings.HasPrefix(s, "TXT _dmarc.") })
	if p.ARC.Result != Fail || len(queries) > 0 {
		t.Errorf("%+v, asked for %q", p.ARC, queries)
	}
}
