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
func TestADomainMovesHereWithTheSettingsThatItsOwnerIsTold(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const ours, old = "127.0.0.5", "127.0.0.1" // who has the old MX records comes from the other
	s := serve(t, harness.Settings{"delivery.source_addresses": []string{ours}})
	p := newPostfix(t)
	s.customer("jansen", p.route("bdat"))
	var adv wire.Advice
	if err := json.Unmarshal([]byte(s.CLI("account", "advice", "jansen", "--quick", "-o", "json")), &adv); err != nil {
		t.Fatal(err)
	}
	main := strings.ReplaceAll(strings.NewReplacer("message_size_limit = 104857600\n", "", "127.0.0.0/8", "127.0.0.9/32",
		"smtpd_relay_restrictions = permit_mynetworks, reject\n", "").Replace(postfixMain), "DIR", p.dir)
	clients := ""
	follow := func(program string) {
		t.Helper()
		for _, note := range adv.Sections {
			for _, sn := range note.Snippets {
				if sn.For != program {
					continue
				}
				for part := range strings.SplitSeq(sn.Text, "# /etc/postfix/") {
					where, what, _ := strings.Cut(part, "\n")
					switch {
					case strings.HasPrefix(where, "main.cf"):
						main += strings.ReplaceAll(what, "/etc/postfix/", p.dir+"/etc/")
					case strings.HasPrefix(where, "bsmtp_clients.cidr"):
						clients += what
					}
				}
			}
		}
		write(t, p.dir+"/etc/main.cf", main)
		write(t, p.dir+"/etc/bsmtp_clients.cidr", clients)
	}
	follow("postfix")
	// What he has of his own would keep our mail out: a block list that has our address, and a limit.
	main += "smtpd_client_message_rate_limit = 1\n"
	main = strings.ReplaceAll(main, "reject_unauth_destination, check_client_access cidr:"+p.dir+"/etc/bsmtp_clients.cidr\n",
		"reject_unauth_destination, check_client_access cidr:"+p.dir+"/etc/bsmtp_clients.cidr, check_client_access inline:{"+ours+"=REJECT}\n")
	if !strings.Contains(main, "=REJECT}") {
		t.Fatalf("the block list stands nowhere:\n%s", main)
	}
	write(t, p.dir+"/etc/main.cf", main)
	p.start()

	big := text("large drawings", "info@jansen.example")
	big.body = append(big.body, bytes.Repeat([]byte(strings.Repeat("x", 70)+"\r\n"), 200_000)...) // 14 MB
	taken(t, s.send(big))
	s.WaitEmpty("jansen")
	harness.Until(t, "the large message is delivered", func() bool {
		got := p.box("info")
		return len(got) == 1 && len(got[0]) >= len(big.body)
	})
	for range 2 {
		taken(t, s.send(text("one of many", "info@jansen.example")))
		s.WaitEmpty("jansen")
	}
	late := func() string {
		return call(t, p.route("bdat")).hello().data(text("by the old records", "info@jansen.example"))
	}
	taken(t, late())

	// Two days later nobody else gets in, and who is that late comes again, by the new records.
	p.stop()
	follow("postfix, later")
	p.start()
	if got := late(); !strings.HasPrefix(got, "450 4.7.1 ") {
		log, _ := os.ReadFile(p.dir + "/log")
		t.Errorf("from %s: %q\n%s", old, got, log)
	}
	taken(t, s.send(text("by the new records", "info@jansen.example")))
	s.WaitEmpty("jansen")
	harness.Until(t, "all five are delivered", func() bool { return len(p.box("info")) == 5 })
}
