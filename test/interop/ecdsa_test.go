package interop

import (
	"crypto/rand"
	"crypto/rsa"
	"os/exec"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestOpenSSLGetsECDSAOrRSAFromFiles(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	private, err := rsa.GenerateKey(rand.Reader, 2048)
	requireNoError(t, err)
	cert, key, err := harness.WriteCertForKey(t.TempDir(), private, "mx.provider.example")
	requireNoError(t, err)
	ecdsaCert, ecdsaKey := writeSelfSignedCert(t, t.TempDir(), "mx.provider.example")
	s := startServer(t, allMailListeners().With(harness.Settings{
		"smtpd.tls_cert": cert, "smtpd.tls_key": key, "smtpd.tls_ecdsa_cert": ecdsaCert, "smtpd.tls_ecdsa_key": ecdsaKey,
	}))
	s.checkBothCertificates()
}

func TestOpenSSLGetsECDSAOrRSAFromACME(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	ca := newPebble(t)
	ca.addA("mx.provider.example", "127.0.0.1")
	ca.start(map[string]any{})
	settings := harness.Settings{"acme.ecdsa": true, "acme.listen": []string{"127.0.0.1:" + ca.httpPort}}
	s := startServer(t, allMailListeners().With(ca.settings()).With(settings))
	harness.Until(t, "the ECDSA certificate is issued", func() bool {
		return !strings.Contains(s.Metrics(), "\nbsmtpd_acme_ecdsa_certificate_expiry_timestamp_seconds 0\n")
	})
	s.checkBothCertificates()
}

func allMailListeners() harness.Settings {
	anyPort := []string{"127.0.0.1:0"}
	return harness.Settings{
		"relay.listen": []string{}, "relay.listen_tls": []string{"127.0.0.2:0"}, "mailbox.imap.listen": []string{},
		"relay.odmr.listen": anyPort, "mailbox.pop3.listen": anyPort, "mailbox.imap.listen_tls": anyPort,
	}
}

// checkBothCertificates checks which key OpenSSL gets, and that the printed TLSA records authenticate it.
func (s *server) checkBothCertificates() {
	t := s.t
	openssl := harness.Need(t, "openssl", "openssl")
	records, err := exec.Command(harness.Program(t), "check-config", "--tlsa", "--config", s.Config).Output()
	requireNoError(t, err)
	common := []string{"s_client", "-brief", "-verify_return_error", "-dane_tlsa_domain", "mx.provider.example"}
	for line := range strings.Lines(string(records)) {
		common = append(common, "-dane_tlsa_rrdata", strings.TrimPrefix(strings.TrimSpace(line), "_25._tcp.mx.provider.example. IN TLSA "))
	}
	for _, c := range []struct{ listener, options, want string }{
		{"smtpd.listen", "-starttls smtp -tls1_3", "ecdsa"},
		{"smtpd.listen", "-starttls smtp -tls1_2 -servername alias.example", "ecdsa"},
		{"smtpd.listen", "-starttls smtp -tls1_3 -sigalgs rsa_pss_rsae_sha256", "rsa"},
		{"smtpd.listen", "-starttls smtp -tls1_2 -cipher aRSA", "rsa"},
		{"smtpd.listen", "-starttls smtp -tls1_2 -groups P-384", "rsa"},
		{"relay.listen", "", "ecdsa"}, // the address of relay.listen_tls
		{"relay.odmr.listen", "-starttls smtp", "ecdsa"},
		{"mailbox.pop3.listen", "-starttls pop3", "ecdsa"},
		{"mailbox.imap.listen_tls", "", "ecdsa"},
	} {
		args := append(common, strings.Fields("-connect "+s.Addr(c.listener)+" "+c.options)...)
		out, err := exec.Command(openssl, args...).CombinedOutput()
		if err != nil || !strings.Contains(strings.ToLower(string(out)), "signature type: "+c.want) {
			t.Errorf("%s %s: want %s; got %v:\n%s", c.listener, c.options, c.want, err, out)
		}
	}
}
