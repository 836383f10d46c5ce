package main

import (
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

func TestVariedMessagesDifferAndHaveDNSRecords(t *testing.T) {
	dns, err := newNameServer(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer dns.close()
	messages, err := variedMessages(dns.dkimKey, 60, 4096)
	if err != nil {
		t.Fatal(err)
	}
	seen, signed := map[string]bool{}, 0
	for _, m := range messages {
		if seen[m.data] || len(m.data) < 3000 || len(m.data) > 4800 || !strings.HasSuffix(m.data, "\r\n") || strings.Contains(m.data, "\n.") || strings.Contains(strings.ReplaceAll(m.data, "\r\n", ""), "\n") {
			t.Fatalf("invalid or duplicate message of %d bytes: %q", len(m.data), m.data)
		}
		seen[m.data] = true
		if strings.HasPrefix(m.data, "DKIM-Signature: ") {
			signed++
		}
		_, domain, _ := strings.Cut(m.from, "@")
		for _, name := range []string{domain, "_dmarc." + domain, "bench._domainkey." + domain} {
			q := dnsmessage.Message{ID: 7, Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName(name + "."), Type: dnsmessage.TypeTXT, Class: dnsmessage.ClassINET}}}
			question, err := q.Pack()
			if err != nil {
				t.Fatal(err)
			}
			var answer dnsmessage.Message
			if err := answer.Unpack(dns.answer(question)); err != nil || answer.ID != 7 || len(answer.Answers) != 1 {
				t.Fatalf("unexpected DNS answer for %s: %v, %v", name, answer, err)
			}
		}
	}
	if signed != 20 {
		t.Errorf("%d of 60 messages are signed", signed)
	}
}
