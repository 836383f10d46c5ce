package nexthop

import (
	"fmt"
	"strings"
	"testing"
)

var pin = strings.Repeat("ab", 32)

var validRoutes = []struct {
	in, canonical string
	port          uint16
	policy        TLSPolicy
	extended      bool
}{
	{"Mail.Example.COM", "mail.example.com", 25, TLSOpportunistic, false},
	{"mail.example.com:465/verify", "mail.example.com:465/verify", 465, TLSVerify, false},
	{"SMTP://[2001:db8::1]:26/opportunistic", "[2001:db8::1]:26", 26, TLSOpportunistic, false},
	{"smtps://mail.example.com", "smtps://mail.example.com", 465, TLSRequire, true},
	{"lmtp://192.0.2.1/none", "lmtp://192.0.2.1/none", 24, TLSNone, true},
	{"a@example.com@mail.example.com:587", "a@example.com@mail.example.com:587", 587, TLSVerify, true},
	{`OFFICE\a b+c@mail.example.com/opportunistic`, "OFFICE%5Ca%20b%2Bc@mail.example.com/opportunistic", 25, TLSOpportunistic, true},
	{"a@mail.example.com/pin=SHA256:" + strings.Repeat("AB:", 31) + "AB/session", "a@mail.example.com/session/pin=" + pin, 25, TLSRequire, true},
	{"mail.example.com/messages=010/verify", "mail.example.com/verify/messages=10", 25, TLSVerify, true},
	{"mail.example.com/connections=1", "mail.example.com/connections=1", 25, TLSOpportunistic, true},
	{"mail.example.com/connections=050/messages=2/verify", "mail.example.com/verify/messages=2/connections=50", 25, TLSVerify, true},
	{"mail.example.com/cert=m365", "mail.example.com/cert=m365", 25, TLSRequire, true},
}

func TestParse(t *testing.T) {
	for _, c := range validRoutes {
		r, err := Parse(c.in)
		if err != nil || r.String() != c.canonical || r.WithPort().Port != c.port || r.Policy() != c.policy || r.IsExtended() != c.extended {
			t.Errorf("Parse(%q) = %s (port %d, %s, extended %t), %v", c.in, r, r.WithPort().Port, r.Policy(), r.IsExtended(), err)
		}
	}
}

func TestParseErrorsNameTheCauseAndHidePasswords(t *testing.T) {
	for in, want := range map[string]string{
		"smtp://a:s3cret@mail.example.com":    "cannot contain a password",
		"a:s3/cret@x@mail.example.com":        "cannot contain a password",
		"a:s3://cret@mail.example.com":        "scheme is unknown",
		"mail.example.com/session":            "needs /pin=SHA256 or /verify",
		"mail.example.com/pin=abc":            "64 hexadecimal digits",
		"mail.example.com/messages=0":         "from 1 to 65535",
		"mail.example.com/messages=65536":     "from 1 to 65535",
		"a.example/messages=1/messages=2":     "repeated",
		"mail.example.com/connections":        "from 1 to 50",
		"mail.example.com/connections=0":      "from 1 to 50",
		"mail.example.com/connections=51":     "from 1 to 50",
		"mail.example.com/connections=257":    "from 1 to 50",
		"a/connections=1/connections=2":       "repeated",
		"lmtp:unix:/run/lmtp":                 "Postfix transport",
		"mail.example.com/sesion":             "cert=NAME or session",
		"mail.example.com/pin":                "lacks its value",
		"mail.example.com/none/pin=" + pin:    "contradicts",
		"mail.example.com/verify/require":     "only one",
		"mail.example.com/cert=/etc/cert.pem": "lacks its value",
		"a%0d%0a@mail.example.com":            "control characters",
	} {
		if _, err := Parse(in); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3") || strings.Contains(err.Error(), "cret") {
			t.Errorf("Parse(%q): %v; want %q", in, err, want)
		}
	}
}

func TestCanonicalChecksTheConnectionLimit(t *testing.T) {
	r := Route{Host: "mail.example.com", MaxConnections: 51}
	if _, err := r.Canonical(); err == nil || !strings.Contains(err.Error(), "at most 50") {
		t.Errorf("%s: %v", r, err)
	}
}

func TestPasswordIsKeptOnlyForTheSameServerAndNeverFormatted(t *testing.T) {
	old := Route{Host: "mail.example.com", User: "a", Password: "s3cret"}
	for in, want := range map[string]string{"a@mail.example.com:587": "s3cret", "a@other.example.com": "", "mail.example.com": "", "a@mail.example.com/session": ""} {
		r, err := Parse(in)
		if got := r.KeepPassword(old).Password; err != nil || got != want {
			t.Errorf("%s has password %q (%v); want %q", in, got, err, want)
		}
	}
	if s := fmt.Sprintf("%v %+v %#v %q", old, old, old, old); strings.Contains(s, "s3cret") {
		t.Errorf("formatting shows the password: %s", s)
	}
}

func FuzzParse(f *testing.F) {
	for _, c := range validRoutes {
		f.Add(c.in)
	}
	f.Fuzz(func(t *testing.T, s string) {
		r, err := Parse(s)
		if err != nil {
			return
		}
		if again, err := Parse(r.String()); again != r || err != nil {
			t.Errorf("%q is formatted as %s, which parses as %s, %v", s, r, again, err)
		}
	})
}
