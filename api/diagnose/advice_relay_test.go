package diagnose

import (
	"strings"
	"testing"
)

func TestSmarthostSnippetsForQmailPleskAndKopano(t *testing.T) {
	for _, servers := range [][]string{nil, {"192.0.2.10"}} {
		texts := map[string]string{}
		for _, s := range (relayConfig{host: "mx.example", port: "587", user: "jansen", servers: servers}).snippets() {
			texts[s.For] = s.Text
		}
		for _, c := range []struct{ kind, always, unregistered string }{
			{"qmail", "\n:mx.example:587\n", "register your fixed IP address"},
			{"plesk", "\n:mx.example:587\n", "register your fixed IP address"},
			{"kopano", "\nrelayhost = [mx.example]:587\n", "jansen:SECRET"},
		} {
			if text := texts[c.kind]; !strings.Contains(text, c.always) || strings.Contains(text, c.unregistered) != (servers == nil) {
				t.Errorf("%s with the servers %q:\n%s", c.kind, servers, text)
			}
		}
	}
}

func TestSmarthostSnippetsAvoidTheImplicitTLSPort(t *testing.T) {
	for want, addrs := range map[string][]string{
		"mx.example:587":  {"mx.example:465", "mx.example:587"},
		"mx.example:2465": {"mx.example:2465", "mx.example:587"},
		"mx.example:465":  {"mx.example:465"},
	} {
		if got := smarthostAddr(addrs); got != want {
			t.Errorf("smarthostAddr(%q) = %q, want %q", addrs, got, want)
		}
	}
}
