package interop

import (
	"net"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// startForwarder starts a provider with one customer, all of whose mail is forwarded. All outbound mail goes to
// smarthost, which represents the remote domains.
func startForwarder(t *testing.T, domain, customer, to, smarthost, dns string) *server {
	t.Helper()
	s := startServer(t, harness.Settings{"node.hostname": "mx." + domain, "node.provider_domains": []string{domain}, "delivery.smarthost": smarthost,
		"filter.lookups.resolver": []string{dns}, "smtpd.greet_wait": 0})
	s.addCustomer(customer, "127.0.0.1:1")
	s.CLI("forward", "add", "@"+customer+".example", "--to", to)
	return s
}

// addDKIMKey creates and activates a DKIM key for a provider domain, and returns its DNS record as a line for
// readZone.
func (s *server) addDKIMKey(domain string) (record string) {
	s.t.Helper()
	s.CLI("dkim", "add", domain)
	keys, err := s.API.DKIM(s.t.Context(), domain)
	if err != nil {
		s.t.Fatal(err)
	}
	key := keys.Keys[0]
	s.CLI("dkim", "activate", domain, key.Selector, "--force")
	return key.Records[0].Name + " TXT " + key.Records[0].Text + "\n"
}

// A message is forwarded by a customer of one provider to a customer of another, and from there to a nonexistent
// address. The bounce must reach the original sender.
func TestABounceComesBackThroughTwoForwarders(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	remote := &sink{t: t, received: make(chan harness.ReceivedMessage, 100)}
	smtp := harness.SMTPSink{Extensions: []string{"PIPELINING", "8BITMIME"}, OnMessage: func(m harness.ReceivedMessage) { remote.received <- m }, RejectRcpt: func(to string) string {
		if strings.Contains(to, "<nobody@end.example>") {
			return "550 5.1.1 user unknown"
		}
		return ""
	}}
	remote.addr = listen(t, "127.0.0.1:0", smtp.Serve)
	first := startForwarder(t, "provider.example", "jansen", "piet@bakker.example", remote.addr, c.LocalAddr().String())
	second := startForwarder(t, "second.example", "bakker", "nobody@end.example", remote.addr, c.LocalAddr().String())
	records := "pietersen.example TXT v=spf1 ip4:127.0.0.1 -all\nprovider.example TXT v=spf1 ip4:127.0.0.1 -all\n" +
		first.addDKIMKey("provider.example") + second.addDKIMKey("second.example")
	serveDNS(t, readZone(t, writeFile(t, filepath.Join(t.TempDir(), "zone"), records)), c)

	msg := newMessage("a long way", "info@jansen.example")
	expectQueued(t, connect(t, first.SMTP()).hello().sendData(msg))
	serverByDomain := map[string]*server{"bakker.example": second, "provider.example": first, "second.example": second}
	var hops []string
	for {
		m := remote.next()
		from, to := angleAddr(m.From), angleAddr(m.To[0])
		domain := to[strings.LastIndexByte(to, '@')+1:]
		hops = append(hops, domain)
		if domain == "bakker.example" {
			body := string(m.Body)
			if !strings.HasSuffix(body, string(msg.body)) || !strings.Contains(body, "ARC-Seal: i=1;") || !strings.HasPrefix(from, "SRS0=") {
				t.Errorf("the first provider sends on behalf of %s\n%s", from, body)
			}
		}
		if domain == "pietersen.example" {
			if from != "" || to != "anna@pietersen.example" || !strings.Contains(string(m.Body), "Status: 5.1.1") || strings.Contains(string(m.Body), "end.example") {
				t.Errorf("from <%s> to <%s>:\n%s", from, to, m.Body)
			}
			break
		}
		if serverByDomain[domain] == nil {
			t.Fatalf("mail goes to %s", to)
		}
		reply := connect(t, serverByDomain[domain].SMTP()).hello().sendData(rawMessage(from, to, m.Body))
		if !strings.HasPrefix(reply, "250 ") {
			t.Fatalf("from <%s> to <%s>: %s", from, to, reply)
		}
	}
	if got := strings.Join(hops, " "); got != "bakker.example provider.example pietersen.example" {
		t.Errorf("the way is %s", got)
	}
	if got := first.CLI("history", "search", "--to", "info@jansen.example"); !strings.Contains(got, "delivered") {
		t.Errorf("the customer of the first provider sees\n%s", got)
	}
	if got := second.CLI("history", "search", "--to", "piet@bakker.example"); !strings.Contains(got, "BOUNCED") {
		t.Errorf("the customer of the second provider sees\n%s", got)
	}
}

func rawMessage(from, to string, body []byte) message {
	return message{from: from, to: []string{to}, body: body}
}
