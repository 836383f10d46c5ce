package config

import (
	"strings"
	"testing"
)

func TestListenersThatMayAnswerTLSALPN(t *testing.T) {
	for _, test := range []struct{ api, https, imap, mxCert, want string }{
		{"127.0.0.1:8025", "auto", ":993", "", ""},
		{"127.0.0.1:8025", "always", ":993", "", "127.0.0.1:8025"},
		{":8443", "auto", ":443", "", ":8443 :443"},
		{":8443", "never", ":443", "mx.pem", ""},
	} {
		var c Config
		c.ACME.Directory, c.ACME.HTTPS, c.API.Address = LetsEncrypt, test.https, test.api
		c.Mailbox.IMAP.ListenTLS, c.SMTPD.TLSCert = []string{test.imap}, test.mxCert
		if got := strings.Join(c.ACMETLSAddrs(), " "); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
