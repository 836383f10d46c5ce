package smtpclient

import (
	"strings"
	"testing"
)

func TestEchoedSecretsAreRedacted(t *testing.T) {
	for _, c := range []struct {
		secret     string
		loggedIn   bool
		line, want string
	}{
		{"Tr0ub4dor&3", false, "535 TR0UB4DOR&3 is wrong\r\n", "535 [redacted] is wrong\r\n"},
		{"AHVzZXIAc2VjcmV0", false, "500 what is 'AUTH PLAIN AHVzZXIAc2'?\r\n", "500 what is 'AUTH PLAIN [redacted]'?\r\n"},
		{"535", false, "535 535 is wrong\r\n", "535 [redacted] is wrong\r\n"},
		{"secret", false, "secret\r\n", "[redacted]\r\n"},
		{"secret", true, "250 queued for user:secret\r\n", "250 queued for user:[redacted]\r\n"},
		{"user", true, "550 no such user\r\n", "550 no such user\r\n"},
		{"my-recipient-1", true, "550 unknown recipient\r\n", "550 unknown recipient\r\n"},
	} {
		r := newRedactor(c.secret)
		r.loggedIn = c.loggedIn
		if got := string(r.apply([]byte(c.line))); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func FuzzRedactor(f *testing.F) {
	f.Add("secret", "535 sec", "ret\r\n")
	f.Fuzz(func(t *testing.T, secret, before, after string) {
		if secret == "" || strings.ContainsAny(secret, "[]") || strings.Contains("redacted", secret) {
			t.Skip()
		}
		r := newRedactor(secret)
		if got, ok := strings.CutPrefix(string(r.apply([]byte("535 "+before+secret+after))), "535 "); !ok || strings.Contains(got, secret) {
			t.Errorf("%q is in %q", secret, got)
		}
	})
}
