package config

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestCompareNamesDifferencesWithoutSecrets(t *testing.T) {
	const hidden = "value 1 (hidden) / value 2 (hidden)"
	for _, c := range []struct{ key, a, b, want string }{
		{"spool.retry_interval", "20m", "30m", "20m / 30m"},
		{"spool.retry_interval", "1h", "60m", ""},
		{"smtpd.max_message", "50MB", "20MiB", "47.7MiB / 20MiB"},
		{"filter.trusted_networks", "192.0.2.0/24,198.51.100.0/24", "198.51.100.0/24,192.0.2.0/24", ""},
		{"node.hostname", "mx1.provider.example", "mx2.provider.example", ""},
		{"backup.keep.daily", "3", "4", ""},
		{"acme.names", "mail.provider.example", "", "mail.provider.example / "},
		{"node.data_dir", "/a", "/b", ""},
		{"smtpd.max_connections", "100", "200", ""},
		{"filter.clamd.address", "192.0.2.1:3310", "192.0.2.2:3310", ""},
		{"filter.clamd.address", "192.0.2.1:3310", "", "set / "},
		{"portal.oidc.secret", "hunter1", "hunter2", hidden},
		{"portal.oidc.secret", "hunter1", "hunter1", ""},
		{"portal.oidc.issuer", "https://u:hunter1@id.example", "https://u:hunter2@id.example", hidden},
		{"login.radius.clients", "[{network: 192.0.2.1, secret: hunter1}]", "[{network: 192.0.2.1, secret: hunter2}]", hidden},
		{"login.radius.clients", "[{network: 192.0.2.1, secret_file: /a}, {network: 192.0.2.2}]", "[{network: 192.0.2.2}, {network: 192.0.2.1, secret_file: /b}]", ""},
		{"filter.milters", "[{name: a}, {name: b}]", "[{name: b}, {name: a}]", hidden},
	} {
		nodes := []Shared{withSetting(t, c.key, c.a).Shared(nil), withSetting(t, c.key, c.b).Shared(nil), nil}
		if strings.Contains(fmt.Sprint(nodes), "hunter") {
			t.Errorf("%s: a secret is sent to other nodes", c.key)
		}
		shown, got := Compare(nodes), ""
		if !maps.Equal(shown[0], shown[1]) {
			got = shown[0][c.key] + " / " + shown[1][c.key]
		}
		if got != c.want || strings.Contains(fmt.Sprint(shown), digestPrefix) || len(shown[2]) > 0 {
			t.Errorf("%s is %s and %s: got %q, want %q", c.key, c.a, c.b, shown, c.want)
		}
	}
}

// withSetting returns the default configuration with one setting changed, without validating it.
func withSetting(t *testing.T, path, value string) *Config {
	t.Helper()
	l := newLoader(Options{Flags: map[string]string{path: value}}, configSchema())
	if l.loadFlags(); len(l.problems) > 0 {
		t.Fatal(l.problems)
	}
	c := Default()
	reflect.ValueOf(c).Elem().FieldByIndex(configSchema().keys[path].index).Set(l.layers.Get(path).(*setting).value)
	return c
}

func TestLocalSettingsAreNotCompared(t *testing.T) {
	c := withSetting(t, "node.local_settings", "portal,smtpd.max_message")
	shared := c.Shared(nil)
	for path, want := range map[string]bool{"portal.oidc.name": false, "smtpd.max_message": false, "smtpd.max_messages": true} {
		if _, got := shared[path]; got != want {
			t.Errorf("%s is compared: %t, want %t", path, got, want)
		}
	}
	if err := c.Check(); err != nil {
		t.Error(err)
	}
	if err := withSetting(t, "node.local_settings", "smtp").Check(); err == nil || !strings.Contains(err.Error(), `"smtp" is neither`) {
		t.Errorf("an unknown section: %v", err)
	}
}

func TestComparisonTablesNameExistingSettings(t *testing.T) {
	var paths []string
	for path, k := range configSchema().keys {
		if paths = append(paths, path); k.element != nil {
			for sub := range k.element.keys {
				paths = append(paths, path+"."+sub)
			}
		}
	}
	for _, entry := range slices.Concat(localSettings, addressSettings, orderedSettings, slices.Collect(maps.Keys(publishedSettings))) {
		if !slices.ContainsFunc(paths, func(path string) bool { return matchesAny([]string{entry}, path) }) {
			t.Errorf("%s matches no setting", entry)
		}
	}
}
