package smtpd

import (
	"strings"
	"testing"
	"time"
)

func TestDefaultsAreGood(t *testing.T) {
	check(t, defaultConfig(t).Check())
}

func TestBadSettingsAreNamed(t *testing.T) {
	for _, tt := range []struct{ key, value, want string }{
		{"listen", "", "listen: no address"},
		{"listen", "2525", "listen: \"2525\" is not host:port"},
		{"postmaster", "postmaster", "postmaster: address"},
		{"tls_cert", "a.pem", "tls_cert: tls_cert and tls_key"},
		{"max_message", "1KiB", "max_message: 1024 is not allowed; use 65536 to"},
		{"max_recipients", "99", "max_recipients: 99 is not allowed; use 100 to 1000"},
		{"max_recipients", "1001", "max_recipients:"},
		{"max_line", "997", "max_line:"},
		{"max_connections", "0", "max_connections: 0 is not allowed; use 1 to"},
		{"max_errors", "0", "max_errors:"},
		{"body_buffer_size", "1", "body_buffer_size:"},
		{"min_rate", "0", "min_rate:"},
		{"idle_timeout", "0s", "idle_timeout: 0s is not allowed; use 1s or more"},
		{"greet_wait", "2m", "greet_wait:"},
		{"greet_wait_exceptions", "here", "greet_wait_exceptions: \"here\" is not an IP address"},
		{"proxies", "10.0.0.0/99", "proxies:"},
	} {
		c := defaultConfig(t)
		c.setByKey(t, tt.key, tt.value)
		if err := c.Check(); err == nil || !strings.HasPrefix(err.Error(), tt.want) {
			t.Errorf("%s=%s: got %v", tt.key, tt.value, err)
		}
	}
}

// Each wildcard binds both IPv4 and IPv6, so the second bind would fail.
func TestTwoNamesForEveryAddressAreRefused(t *testing.T) {
	c := defaultConfig(t)
	c.Listen = []string{"0.0.0.0:25", "[::]:25"}
	if err := c.Check(); err == nil || !strings.Contains(err.Error(), `use only ":25"`) {
		t.Errorf("got %v", err)
	}
	c.Listen = []string{"0.0.0.0:25", ":2525", "127.0.0.1:26"}
	check(t, c.Check())
}

func TestNewSettingsHoldForNewSessions(t *testing.T) {
	f := newFixture(t).serve()
	old := f.hello()
	defer old.Close()
	cfg := f.cfg
	cfg.MaxMessage, cfg.Listen = 100_000, []string{"nonsense"}
	check(t, f.srv.SetConfig(cfg))
	c := f.dial()
	defer c.Close()
	c.want("220")
	if r := c.cmd("EHLO a", "250"); !strings.Contains(r, "SIZE 100000\r\n") {
		t.Errorf("got %q", r)
	}
	if r := old.cmd("EHLO a", "250"); !strings.Contains(r, "SIZE 50000000\r\n") {
		t.Errorf("got %q", r)
	}
	cfg.IdleTimeout = -time.Second
	if f.srv.SetConfig(cfg) == nil {
		t.Error("bad settings were taken")
	}
}
