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

// A customer's domain moves here, and his Postfix is one that nobody has ever told anything: what it
// knows it has from the letter, whose settings come step by step.
func TestDomainMigratesWithRecommendedSettings(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const sourceIP, externalIP = "127.0.0.5", "127.0.0.1" // who has the old MX records comes from the other
	s := startServer(t, harness.Settings{"delivery.source_addresses": []string{sourceIP}})
	p := newPostfix(t)
	s.addCustomer("jansen", p.route("bdat"))
	var adv wire.Advice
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
	// What he has of his own would keep our mail out: a block list that has our address, and a limit.
	main += "smtpd_client_message_rate_limit = 1\n"
	main = strings.ReplaceAll(main, "reject_unauth_destination, check_client_access cidr:"+p.dir+"/etc/bsmtp_clients.cidr\n",
		"reject_unauth_destination, check_client_access cidr:"+p.dir+"/etc/bsmtp_clients.cidr, check_client_access inline:{"+sourceIP+"=REJECT}\n")
	if !strings.Contains(main, "=REJECT}") {
		t.Fatalf("the block list stands nowhere:\n%s", main)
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

	// Two days later nobody else gets in, and who is that late comes again, by the new records.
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
