package main

import (
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

func TestLettersDifferAndTheirDomainsAreKnown(t *testing.T) {
	names, err := newNameServer(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer names.close()
	all, err := letters(names.secret, 60, 4096)
	if err != nil {
		t.Fatal(err)
	}
	seen, signed := map[string]bool{}, 0
	for _, l := range all {
		if seen[l.text] || len(l.text) < 3000 || len(l.text) > 4800 || !strings.HasSuffix(l.text, "\r\n") || strings.Contains(l.text, "\n.") || strings.Contains(strings.ReplaceAll(l.text, "\r\n", ""), "\n") {
			t.Fatalf("invalid or duplicate message of %d bytes: %q", len(l.text), l.text)
		}
		seen[l.text] = true
		if strings.HasPrefix(l.text, "DKIM-Signature: ") {
			signed++
		}
		_, domain, _ := strings.Cut(l.from, "@")
		for _, name := range []string{domain, "_dmarc." + domain, "bench._domainkey." + domain} {
			q := dnsmessage.Message{Header: dnsmessage.Header{ID: 7}, Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName(name + "."), Type: dnsmessage.TypeTXT, Class: dnsmessage.ClassINET}}}
			question, err := q.Pack()
			if err != nil {
				t.Fatal(err)
			}
			var answer dnsmessage.Message
			if err := answer.Unpack(names.answer(question)); err != nil || answer.ID != 7 || len(answer.Answers) != 1 {
				t.Fatalf("unexpected DNS answer for %s: %v, %v", name, answer, err)
			}
		}
	}
	if signed != 20 {
		t.Errorf("%d of 60 messages are signed", signed)
	}
}
