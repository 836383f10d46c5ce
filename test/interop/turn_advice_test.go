package interop

import (
	"encoding/json"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// told gives the settings for one program of those that a customer is told, with his secret in them.
func (s *server) told(login, program, secret string) string {
	s.t.Helper()
	var adv wire.Advice
	if err := json.Unmarshal([]byte(s.CLI("account", "advice", login, "--quick", "-o", "json")), &adv); err != nil {
		s.t.Fatal(err)
	}
	for _, note := range adv.Sections {
		for _, sn := range note.Snippets {
			if strings.HasPrefix(note.Title, "Send outbound mail") && sn.For == program {
				return strings.ReplaceAll(sn.Text, "SECRET", secret)
			}
		}
	}
	s.t.Fatalf("nothing is said of %s: %+v", program, adv)
	return ""
}

// relayStory runs a test with a customer's server that is known by its address, and with one that
// logs in. He writes to another customer, whose server is k: no test asks a real DNS server.
func relayStory(t *testing.T, tell func(t *testing.T, s *server, k *sink, secret string)) {
	for _, way := range []string{"known", "logs in"} {
		t.Run(way, func(t *testing.T) {
			at, dir, k := harness.FreeAddr(t, "127.0.0.1"), t.TempDir(), newSink(t)
			cert, key := selfSigned(t, dir, "relay.provider.example")
			s := serve(t, harness.Settings{"relay.listen": []string{at}, "relay.public": []string{at}, "relay.tls_cert": cert, "relay.tls_key": key,
				"delivery.source_addresses": []string{"127.0.0.1"}})
			s.customer("jansen", "127.0.0.1:1")
			s.customer("piet", k.addr)
			secret := ""
			if way == "known" {
				s.CLI("relay", "server", "add", "jansen", "127.0.0.1")
			} else {
				words := strings.Fields(s.CLI("relay", "server", "add", "jansen", "--name", "office"))
				secret = words[len(words)-1]
			}
			tell(t, s, k, secret)
		})
	}
}

func (k *sink) wantRelayed(subject, by string) {
	k.t.Helper()
	if got := string(k.next().Body); !strings.Contains(got, "Subject: "+subject+"\r\n") || !strings.Contains(got, by) {
		k.t.Errorf("got %q", got)
	}
}

func TestPostfixSendsWithTheSettingsThatItsOwnerIsTold(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	relayStory(t, func(t *testing.T, s *server, k *sink, secret string) {
		p := newPostfix(t)
		snippet := strings.ReplaceAll(s.told("jansen", "postfix", secret), "/etc/postfix/provider", p.dir+"/etc/provider")
		main, password, _ := strings.Cut(snippet, "# "+p.dir+"/etc/provider")
		if secret != "" {
			_, line, _ := strings.Cut(password, "\n")
			write(t, p.dir+"/etc/provider", line)
			if r := harness.Run(t, "", "/usr/sbin/postmap", "-c", p.dir+"/etc", p.dir+"/etc/provider"); r.Code != 0 {
				t.Fatal(r.Stderr)
			}
		}
		own := strings.NewReplacer("DIR", p.dir, "static:all", "").Replace(postfixMain)
		write(t, p.dir+"/etc/main.cf", own+main)
		p.start()
		taken(t, call(t, p.route("data")).hello().data(text("out", "anna@piet.example")))
		k.wantRelayed("out", "by customer.example (Postfix)")
	})
}

func TestEximSendsWithTheSettingsThatItsOwnerIsTold(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	relayStory(t, func(t *testing.T, s *server, k *sink, secret string) {
		part := map[string]string{}
		for _, text := range strings.Split(s.told("jansen", "exim", secret), "# ")[1:] {
			where, what, _ := strings.Cut(text, "\n")
			where = strings.TrimSuffix(where, " section")
			part[where[strings.LastIndex(where, " ")+1:]] = what
		}
		here := strings.Replace(part["router"], "  no_more\n", "  no_more\n  self = send\n", 1) // both are on this machine
		e := newExim(t, "begin acl\n", "domainlist local_domains = jansen.example\n\nbegin acl\n", "begin routers\n", "begin routers\n"+here+"\n",
			"begin transports\n", "begin transports\n"+part["transports"]+"\n", "escape_string =\n", "escape_string =\n\nbegin authenticators\n"+part["authenticators"])
		if got := call(t, e.route("data")).hello().data(text("out", "anna@piet.example")); !strings.HasPrefix(got, "250 ") {
			t.Fatal(got)
		}
		k.wantRelayed("out", "by exim.example ")
	})
}
