package ldapsync

import (
	"strings"
	"testing"

	"bsmtpd/filter/ldapsync/sources"
)

func TestURLsAreNormalized(t *testing.T) {
	for text, want := range map[string]string{
		"DC1.Corp.example":          "ldaps://dc1.corp.example:636",
		"dc1.example:389":           "ldap://dc1.example:389",
		" LDAP://dc1.example/ ":     "ldap://dc1.example:389",
		"ldaps://[2001:db8::1]:333": "ldaps://[2001:db8::1]:333",
		"ldaps://bücher.example":    "ldaps://xn--bcher-kva.example:636",
	} {
		if u, err := parseURL(text); err != nil || u.String() != want {
			t.Errorf("%q: %s, %v", text, u, err)
		}
	}
}

func TestInvalidSettingsNameTheirField(t *testing.T) {
	const url = "ldap://dc.example"
	for _, c := range []struct {
		field string
		sources.Settings
	}{
		{"url", sources.Settings{Server: sources.Server{URL: "ldaps://user:hunter2@dc.example"}}},
		{"url", sources.Settings{Server: sources.Server{URL: "ldapi://socket"}}},
		{"no_tls", sources.Settings{Server: sources.Server{URL: "ldaps://dc.example", NoTLS: true}}},
		{"no_tls", sources.Settings{Server: sources.Server{URL: url, NoTLS: true, LoginAddress: true}}},
		{"fingerprint", sources.Settings{Server: sources.Server{URL: url, Fingerprint: strings.Repeat("ab", 20)}}},
		{"ca", sources.Settings{Server: sources.Server{URL: url, CA: "hunter2"}}},
		{"bind_dn", sources.Settings{Server: sources.Server{URL: url}, Password: "hunter2"}},
		{"base_dn", sources.Settings{Server: sources.Server{URL: url}, BaseDN: "corp.example"}},
		{"filter", sources.Settings{Server: sources.Server{URL: url}, BaseDN: "dc=a", Filter: "(&(mail=*)"}},
		{"attributes", sources.Settings{Server: sources.Server{URL: url}, BaseDN: "dc=a", Attributes: []string{"mail=*)(uid"}}},
		{"interval_minutes", sources.Settings{Server: sources.Server{URL: url}, BaseDN: "dc=a", Interval: 1}},
	} {
		if _, err := checkSettings(c.Settings); err == nil || !strings.HasPrefix(err.Error(), c.field+": ") || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestPostfixPlaceholdersInAFilterAreRejected(t *testing.T) {
	for filter, valid := range map[string]bool{
		"mail=%s": false, "(|(mail=*)(proxyAddresses=smtp:%s))": false, "(uid=%u)": false, "(mail=*@%D)": false, "(dc=%2)": false,
		"(description=100%)": true, `(description=\25s)`: true,
	} {
		_, err := checkSettings(sources.Settings{Server: sources.Server{URL: "dc.example"}, BaseDN: "dc=a", Filter: filter})
		if valid != (err == nil) || err != nil && !strings.Contains(err.Error(), "use * instead") {
			t.Errorf("%s: %v", filter, err)
		}
	}
}
