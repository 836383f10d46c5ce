package interop

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// A customer moves their domain to bsmtpd. Their Postfix starts with default restrictions and is configured step by
// step, using only the setup instructions from "account advice".
func TestDomainMigratesWithRecommendedSettings(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const sourceIP, externalIP = "127.0.0.5", "127.0.0.1" // senders that use the old MX records connect from externalIP
	s := startServer(t, harness.Settings{"delivery.source_addresses": []string{sourceIP}})
	p := newPostfix(t)
	s.addCustomer("jansen", p.route("bdat"))
	var adv wire.SetupGuide
	if err := json.Unmarshal([]byte(s.CLI("account", "advice", "jansen", "--quick", "-o", "json")), &adv); err != nil {
		t.Fatal(err)
	}
	main := strings.ReplaceAll(strings.NewReplacer("message_size_limit = 104857600\n", "", "127.0.0.0/8", "127.0.0.9/32",
		"smtpd_relay_restrictions = permit_mynetworks, reject\n", "").Replace(postfixMain), "DIR", p.dir)
	clients := ""
	applyAdvice := func(program string) {
		t.Helper()
		for _, section := range adv.Sections {
			for _, sn := range section.Snippets {
				if sn.For != program {
					continue
				}
				for part := range strings.SplitSeq(sn.Text, "# /etc/postfix/") {
					file, content, _ := strings.Cut(part, "\n")
					switch {
					case strings.HasPrefix(file, "main.cf"):
						main += strings.ReplaceAll(content, "/etc/postfix/", p.dir+"/etc/")
					case strings.HasPrefix(file, "bsmtp_clients.cidr"):
						clients += content
					}
				}
			}
		}
		writeFile(t, p.dir+"/etc/main.cf", main)
		writeFile(t, p.dir+"/etc/bsmtp_clients.cidr", clients)
	}
	applyAdvice("postfix")
	// Add customer settings that would block pushes without the advice: a rate limit, and a blocklist that includes
	// bsmtpd's source IP.
	main += "smtpd_client_message_rate_limit = 1\n"
	main = strings.ReplaceAll(main, "reject_unauth_destination, check_client_access cidr:"+p.dir+"/etc/bsmtp_clients.cidr\n",
		"reject_unauth_destination, check_client_access cidr:"+p.dir+"/etc/bsmtp_clients.cidr, check_client_access inline:{"+sourceIP+"=REJECT}\n")
	if !strings.Contains(main, "=REJECT}") {
		t.Fatalf("the block list is missing:\n%s", main)
	}
	writeFile(t, p.dir+"/etc/main.cf", main)
	p.start()

	big := newMessage("large drawings", "info@jansen.example")
	big.body = append(big.body, bytes.Repeat([]byte(strings.Repeat("x", 70)+"\r\n"), 200_000)...) // 14 MB
	expectQueued(t, s.send(big))
	s.WaitEmpty("jansen")
	harness.Until(t, "the large message is delivered", func() bool {
		got := p.delivered("info")
		return len(got) == 1 && len(got[0]) >= len(big.body)
	})
	for range 2 {
		expectQueued(t, s.send(newMessage("one of many", "info@jansen.example")))
		s.WaitEmpty("jansen")
	}
	sendDirect := func() string {
		return connect(t, p.route("bdat")).hello().sendData(newMessage("by the old records", "info@jansen.example"))
	}
	expectQueued(t, sendDirect())

	// The settings for two days later admit only bsmtpd. A late direct sender is deferred and retries through the
	// new MX records.
	p.stop()
	applyAdvice("postfix, later")
	p.start()
	if got := sendDirect(); !strings.HasPrefix(got, "450 4.7.1 ") {
		log, _ := os.ReadFile(p.dir + "/log")
		t.Errorf("from %s: %q\n%s", externalIP, got, log)
	}
	expectQueued(t, s.send(newMessage("by the new records", "info@jansen.example")))
	s.WaitEmpty("jansen")
	harness.Until(t, "all five are delivered", func() bool { return len(p.delivered("info")) == 5 })
}
