package dnsrecords

import (
	"cmp"
	"math"
	"net"
	"slices"
	"strings"
)

// MXPreferenceStep is the spacing of recommended MX preferences: 10, 20, and so on.
const MXPreferenceStep = 10

// minBackupPreference is the value above which the provider's hosts are listed if the primary's is unknown.
const minBackupPreference = 100

// RecommendedMX returns the MX records that a customer's domain should publish for the provider's hosts. If these are
// its backup MX, they follow its other published records. Names are in lower case and have no trailing dot.
func RecommendedMX(hosts []string, backup bool, published []net.MX) (records []net.MX) {
	normalize := func(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }
	for _, mx := range published {
		name := normalize(mx.Host)
		if backup && name != "" && !slices.ContainsFunc(hosts, func(h string) bool { return normalize(h) == name }) {
			records = append(records, net.MX{Host: name, Pref: mx.Pref})
		}
	}
	slices.SortStableFunc(records, func(a, b net.MX) int { return cmp.Compare(a.Pref, b.Pref) })
	last := 0
	if len(records) > 0 {
		last = int(records[len(records)-1].Pref)
	} else if backup {
		last = minBackupPreference
	}
	for i, name := range hosts {
		records = append(records, net.MX{Host: normalize(name), Pref: uint16(min(last+MXPreferenceStep*(i+1), math.MaxUint16))})
	}
	return records
}
