package msgauth

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/emersion/go-msgauth/dkim"

	"bsmtpd/mail"
)

// FuzzRecord parses DMARC records.
func FuzzRecord(f *testing.F) {
	for _, s := range []string{"v=DMARC1; p=reject; sp=none; np=quarantine; psd=y; t=y; adkim=s; aspf=r; rua=mailto:a@b.example", "v=DMARC1", " V = DMARC1 ;; p = Reject", "v=spf1 -all", ";", "="} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		r, ok := parseDMARCRecord(s)
		if !ok && r != (dmarcRecord{}) || ok && (r.P > PolicyReject || r.SP > PolicyReject || r.NP > PolicyReject || strings.IndexByte("ynu", r.psd) < 0) {
			t.Errorf("%q: %+v %t", s, r, ok)
		}
		if again, _ := parseDMARCRecord(s + "; unknown=1"); ok && again != r {
			t.Errorf("%q: an unknown tag makes %+v of %+v", s, again, r)
		}
	})
}

// FuzzHeader checks that the parsed fields do not depend on the read size, and that together they reproduce the
// input.
func FuzzHeader(f *testing.F) {
	for _, s := range []string{sampleMessage, "", "\r\n", "a", "a: b\n c\n\nd", ": x\r\nFrom : a@b.example\r\n\r\n", " x\r\n\r\n", "From: \"a <b@c.example>, (d\r\n\r\n"} {
		f.Add(s, 1)
	}
	f.Fuzz(func(t *testing.T, s string, prepended int) {
		h, body := readHeader(strings.NewReader(s), 0, nil)
		slow, _ := readHeader(iotest.OneByteReader(strings.NewReader(s)), 0, nil)
		var all []byte
		for i, x := range h.fields {
			all = append(all, x.raw...)
			if len(slow.fields) != len(h.fields) || !bytes.Equal(slow.fields[i].raw, x.raw) {
				t.Fatalf("%q: read slowly it has other fields", s)
			}
		}
		rest, err := io.ReadAll(body)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(s, string(all)) || s[h.size:] != string(rest) || strings.Trim(s[len(all):h.size], "\r\n") != "" {
			t.Errorf("%q: fields %q, body %q", s, all, rest)
		}
		if again, err := io.ReadAll(h.bodyReader(strings.NewReader(s))); err != nil || string(again) != string(rest) {
			t.Errorf("%q: the body is %q and %q", s, rest, again)
		}
		h.finish(int(h.size), prepended)
		if list, _, err := h.authorDomains(); len(list) > maxAuthors || err == nil && len(list) == 0 && strings.Contains(strings.ToLower(string(all)), "from:@a.example") {
			t.Errorf("%q: authors %q", s, list)
		}
	})
}

// FuzzMessage verifies messages with arbitrary DKIM and ARC headers. Another parser must accept the resulting
// header, and a forged ARC chain must not pass.
func FuzzMessage(f *testing.F) {
	good := signWith(f, sampleMessage, dkim.SignOptions{})
	f.Add("i=1; a=rsa-sha256; cv=none; d=shop.example; s=s1; b=AA==", "i=1; a=rsa-sha256; d=shop.example; s=s1; h=from; bh=AA==; b=AA==", "i=1; mx; dmarc=pass header.from=a.example", "Anna <anna@shop.example>")
	f.Add("i=2; cv=\"", "i=0", "(;\" i=1", "a@b@c,<d@e")
	v := New(shopZone(), Settings{AuthservID: "mx.example.net", TrustedSealers: []mail.Domain{"shop.example"}})
	f.Fuzz(func(t *testing.T, seal, signature, results, author string) {
		m := "ARC-Seal: " + seal + "\r\nARC-Message-Signature: " + signature + "\r\nARC-Authentication-Results: " + results +
			"\r\nDKIM-Signature: " + signature + "\r\nFrom: " + author + "\r\n"
		p := v.Verify(t.Context(), Message{Open: message(m + good).Open, SPF: SPF{Result: Pass, Domain: mail.Domain(author)}})
		checkResultsHeader(t, p)
		if p.ARC.Result == Pass {
			t.Errorf("ARC passed for unsealed message %q", m)
		}
		PassedDomains(results)
		v.IsForged([]byte("Authentication-Results:" + results))
	})
}

// FuzzSPF checks that an invalid SPF record stays invalid when a term is appended.
func FuzzSPF(f *testing.F) {
	for _, s := range []string{"v=spf1 a mx/24//64 ip4:192.0.2.0/24 ?include:%{d2r-}.a.example exists:%{i}.x.example redirect=b.example", "v=spf1 exp=%", "v=spf1", "v=spf1 +-all a:/"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if IsSPF(s) && checkSPFSyntax(s) != nil && checkSPFSyntax(s+" ?all") == nil {
			t.Errorf("%q: with more behind it, it is right", s)
		}
	})
}
