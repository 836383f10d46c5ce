package config

import "testing"

func TestBooleansIgnoreCase(t *testing.T) {
	c, err := Load(Options{Environ: []string{"BSMTPD_RELAY_LEGACY_TLS=TRUE"}, Flags: map[string]string{"portal.enabled": "False"}})
	if err != nil {
		t.Fatal(err)
	}
	if !c.Relay.LegacyTLS || c.Portal.Enabled {
		t.Errorf("legacy_tls is %t, portal.enabled is %t", c.Relay.LegacyTLS, c.Portal.Enabled)
	}
}
