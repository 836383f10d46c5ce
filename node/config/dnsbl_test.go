package config

import (
	"strings"
	"testing"

	"bsmtpd/host"
)

func TestTheKeyOfADNSListIsNeverShown(t *testing.T) {
	const key = "k3ysecretk3ysecretk3ysecre"
	for value, valid := range map[string]bool{
		"[{zone: ZONE}]":               true,
		"[{zone: ZONE, name: paid}]":   true,
		"[{zone: ZONE, name: ZONE}]":   false,
		"[{zone: ZONE}, {zone: ZONE}]": false,
		"[{zone: ZONE..}]":             false,
		"[{zone: ZONE":                 false,
		"[{ZONE: 2}]":                  false,
		"[{weight: ZONE}]":             false,
		"[ZONE]":                       false,
		"ZONE":                         false,
	} {
		c, err := Load(Options{FS: host.System().FS, Flags: map[string]string{dnsblKey: strings.ReplaceAll(value, "ZONE", key+".zen.dq.spamhaus.net")}})
		if (err == nil) != valid {
			t.Errorf("%s: %v", value, err)
		}
		if err != nil && strings.Contains(err.Error(), key) || err == nil && strings.Contains(Dump(c), key) {
			t.Errorf("%s: the key is shown; the error is %v", value, err)
		}
	}
}

func TestAnErrorInADNSListNamesItsFullKeyOnce(t *testing.T) {
	for list, want := range map[string]string{
		"{zone: zen}":          "filter.lookups.dnsbl[0].zone:",
		"{zone_file: missing}": "filter.lookups.dnsbl[0].zone_file:",
	} {
		_, err := loadYAML(t, "filter:\n  lookups:\n    dnsbl: ["+list+"]\n")
		if err == nil || !strings.Contains(err.Error(), want) || strings.Count(err.Error(), "dnsbl[0]") != 1 {
			t.Errorf("%s: %v; want one error for %s", list, err, want)
		}
	}
}
