package interop

import (
	"encoding/json"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// relayAdvice returns the outbound mail settings that "account advice" recommends for a program, with the secret
// filled in.
func (s *server) relayAdvice(login, program, secret string) string {
	s.t.Helper()
	var adv wire.SetupGuide
	if err := json.Unmarshal([]byte(s.CLI("account", "advice", login, "--quick", "-o", "json")), &adv); err != nil {
		s.t.Fatal(err)
	}
	for _, section := range adv.Sections {
		for _, sn := range section.Snippets {
			if strings.HasPrefix(section.Title, "Send outbound mail") && sn.For == program {
				return strings.ReplaceAll(sn.Text, "SECRET", secret)
			}
		}
	}
	s.t.Fatalf("nothing is said of %s: %+v", program, adv)
	return ""
}

// forEachRelayAuth runs test twice: with a customer's server that is authorized by IP address, and with a server
// that uses AUTH. The mail goes to another customer, whose server is dest, so that no real DNS server is queried.
func forEachRelayAuth(t *testing.T, test func(t *testing.T, s *server, dest *sink, secret string)) {
	for _, method := range []string{"known", "logs in"} {
		t.Run(method, func(t *testing.T) {
			addr, dir, dest := harness.FreeAddr(t, "127.0.0.1"), t.TempDir(), newSink(t)
			cert, key := writeSelfSignedCert(t, dir, "relay.provider.example")
			s := startServer(t, harness.Settings{"relay.listen": []string{addr}, "relay.public": []string{addr}, "relay.tls_cert": cert, "relay.tls_key": key,
				"delivery.source_addresses": []string{"127.0.0.1"}})
			s.addCustomer("jansen", "127.0.0.1:1")
			s.addCustomer("piet", dest.addr)
			secret := ""
			if method == "known" {
				s.CLI("relay", "server", "add", "jansen", "127.0.0.1")
			} else {
				fields := strings.Fields(s.CLI("relay", "server", "add", "jansen", "--name", "office"))
				secret = fields[len(fields)-1]
			}
			test(t, s, dest, secret)
		})
	}
}

func (s *sink) expectRelayed(subject, by string) {
	s.t.Helper()
	if got := string(s.next().Body); !strings.Contains(got, "Subject: "+subject+"\r\n") || !strings.Contains(got, by) {
		s.t.Errorf("got %q", got)
	}
}

func TestPostfixSendsWithRecommendedSettings(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	forEachRelayAuth(t, func(t *testing.T, s *server, dest *sink, secret string) {
		p := newPostfix(t)
		snippet := strings.ReplaceAll(s.relayAdvice("jansen", "postfix", secret), "/etc/postfix/provider", p.dir+"/etc/provider")
		main, password, _ := strings.Cut(snippet, "# "+p.dir+"/etc/provider")
		if secret != "" {
			_, line, _ := strings.Cut(password, "\n")
			writeFile(t, p.dir+"/etc/provider", line)
			if r := harness.Run(t, "", "/usr/sbin/postmap", "-c", p.dir+"/etc", p.dir+"/etc/provider"); r.Code != 0 {
				t.Fatal(r.Stderr)
			}
		}
		base := strings.NewReplacer("DIR", p.dir, "static:all", "").Replace(postfixMain)
		writeFile(t, p.dir+"/etc/main.cf", base+main)
		p.start()
		expectQueued(t, connect(t, p.route("data")).hello().sendData(newMessage("out", "anna@piet.example")))
		dest.expectRelayed("out", "by customer.example (Postfix)")
	})
}

func TestEximSendsWithRecommendedSettings(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	forEachRelayAuth(t, func(t *testing.T, s *server, dest *sink, secret string) {
		sections := map[string]string{}
		for _, text := range strings.Split(s.relayAdvice("jansen", "exim", secret), "# ")[1:] {
			name, content, _ := strings.Cut(text, "\n")
			name = strings.TrimSuffix(name, " section")
			sections[name[strings.LastIndex(name, " ")+1:]] = content
		}
		router := strings.Replace(sections["router"], "  no_more\n", "  no_more\n  self = send\n", 1) // Exim and the relay run on the same host
		e := newExim(t, "begin acl\n", "domainlist local_domains = jansen.example\n\nbegin acl\n", "begin routers\n", "begin routers\n"+router+"\n",
			"begin transports\n", "begin transports\n"+sections["transports"]+"\n", "escape_string =\n", "escape_string =\n\nbegin authenticators\n"+sections["authenticators"])
		if got := connect(t, e.route("data")).hello().sendData(newMessage("out", "anna@piet.example")); !strings.HasPrefix(got, "250 ") {
			t.Fatal(got)
		}
		dest.expectRelayed("out", "by exim.example ")
	})
}
