package config

import (
	"strings"
	"testing"
)

func TestACMECertificateReplacesTLSCert(t *testing.T) {
	load := func(key, value string) (*Config, error) {
		return Load(Options{Flags: map[string]string{"acme.directory": LetsEncrypt, "mailbox.imap.listen_tls": ":993", key: value}})
	}
	for address, want := range map[string]bool{":443": true, "192.0.2.1:443": true, "127.0.0.1:8025": false, "[::1]:8025": false, "localhost:8025": false} {
		c, err := load("api.address", address)
		if err != nil {
			t.Fatal(err)
		}
		warnings := strings.Join(append(c.Warnings(), ExposureWarnings(c, map[string][]string{"api.address": {address}})...), "\n")
		if c.APIUsesACME() != want || strings.Contains(warnings, "TLS") {
			t.Errorf("%s: APIUsesACME is %t; warnings: %s", address, c.APIUsesACME(), warnings)
		}
	}
	for _, c := range []struct{ key, value, want string }{
		{"acme.directory", "", "no TLS certificate"},
		{"api.address", ":80", "acme.listen"},
		{"node.hostname", "mx1", "fully qualified"},
	} {
		if _, err := load(c.key, c.value); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s=%s: got %v, want %q", c.key, c.value, err, c.want)
		}
	}
}
