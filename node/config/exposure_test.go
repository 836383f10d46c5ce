package config

import (
	"strings"
	"testing"
)

func TestExposureWarningsNameTheSetting(t *testing.T) {
	const metrics, tls, clearFrom = "api.metrics_require_token", "api.tls_cert", "mailbox.plaintext_auth_networks"
	clearNetworks := func(networks ...string) func(*Config) {
		return func(c *Config) { c.Mailbox.PlaintextFrom = networks }
	}
	for _, tc := range []struct {
		key, addr string
		change    func(*Config)
		want      []string
	}{
		{"api.address", "/data/admin.sock", nil, nil},
		{"api.address", "127.0.0.1:8025", nil, nil},
		{"api.address", "10.0.0.1:8025", nil, nil},
		{"api.address", "[fe80::1%eth0]:8025", nil, nil},
		{"api.address", "192.0.2.1:8025", nil, []string{metrics, tls}},
		{"api.address", "[::]:8025", nil, []string{metrics, tls}},
		{"api.address", "0.0.0.0:8025", func(c *Config) { c.API.TLSCert = "cert.pem" }, []string{metrics}},
		{"api.address", "[2001:db8::1]:8025", func(c *Config) { c.API.MetricsRequireToken = true }, []string{tls}},
		{"mailbox.pop3.listen", "[::]:110", clearNetworks("127.0.0.0/8", "::1", "10.1.0.0/16"), nil},
		{"mailbox.pop3.listen", "[::]:110", clearNetworks("0.0.0.0/0"), []string{clearFrom}},
		{"mailbox.imap.listen", "192.0.2.1:143", clearNetworks("10.0.0.0/7"), []string{clearFrom}},
		{"mailbox.imap.listen_tls", "192.0.2.1:993", clearNetworks("0.0.0.0/0"), nil},
		{"mailbox.imap.listen", "10.0.0.1:143", clearNetworks("0.0.0.0/0"), nil},
		{"mailbox.imap.listen", "10.0.0.1:143", func(c *Config) {
			c.Mailbox.PlaintextFrom, c.Mailbox.Proxies = []string{"198.51.100.0/24"}, []string{"10.0.0.2"}
		}, []string{clearFrom}},
	} {
		c := &Config{}
		if tc.change != nil {
			tc.change(c)
		}
		got := ExposureWarnings(c, map[string][]string{tc.key: {tc.addr}})
		ok := len(got) == len(tc.want)
		for i := 0; ok && i < len(got); i++ {
			ok = strings.Contains(got[i], tc.want[i])
		}
		if !ok {
			t.Errorf("%s %s: got %q, want warnings that name %q", tc.key, tc.addr, got, tc.want)
		}
	}
}
