package probe

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// The zone of a paid DNS list contains the access key, so only queries use the zone. Everything else uses a display name.

// Lengths of labels, in bytes.
const (
	maxPlainLabel  = 5  // too short to be a key
	maxDomainLabel = 19 // of the last two labels, which name the list's operator
	minKeyLabel    = 12 // a display name may repeat shorter labels of the zone
)

// publicLabels are the longer labels of public lists.
const publicLabels = `abuse access backscatter backscatterer badconf badhost blackholes blacklist blocked blocklist bogons
	combined dialup dialups dnsbl0 dnsrbl dnsblchile drones dynamic escalations exploit filter hostkarma images korea netscan netbl
	nomail noptr noserver openproxy origin phishing proxies proxy rbldns recent relays reputation sender service services singular
	spambot spamguard spamlist spamrbl spamsource spamsources spamtrap torexit truncate unsubscore wormrbl zombie`

var (
	listNamePattern = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)
	domainPattern   = regexp.MustCompile(`[\w-]+(\.[\w-]+){2,}`)
)

// PublicName returns a zone without the labels that could be a key. The zone of an ordinary public list is unchanged.
func PublicName(zone string) string {
	name, absolute := strings.CutSuffix(zone, ".")
	labels := strings.Split(name, ".")
	var kept []string
	for i, label := range labels {
		if isPlainLabel(label) || i >= len(labels)-2 && len(label) <= maxDomainLabel {
			kept = append(kept, label)
		}
	}
	if absolute {
		kept = append(kept, "")
	}
	return strings.Join(kept, ".")
}

// isPlainLabel reports whether a label is a short or known word, or two of them with a hyphen, as in dnsbl-1.
func isPlainLabel(label string) bool {
	plain := func(word string) bool {
		return len(word) <= maxPlainLabel || slices.Contains(strings.Fields(publicLabels), strings.ToLower(word))
	}
	first, second, _ := strings.Cut(label, "-")
	return plain(first) && plain(second)
}

// HideKeys replaces each domain name in a text by its PublicName.
func HideKeys(text string) string { return domainPattern.ReplaceAllStringFunc(text, PublicName) }

// checkName validates the display name. Its errors do not quote it, because it may be the zone.
func (c *DNSBLConfig) checkName() error {
	if c.Name != "" && !listNamePattern.MatchString(c.Name) {
		return errors.New("name: use up to 64 letters, digits, dots, hyphens and underscores")
	}
	for label := range strings.SplitSeq(strings.ToLower(c.Zone), ".") {
		secret := len(label) >= minKeyLabel && !strings.Contains(strings.ToLower(PublicName(c.Zone)), label)
		if secret && strings.Contains(strings.ToLower(c.Name), label) {
			return errors.New("name: it contains the zone's key, which senders would see; choose another name")
		}
	}
	return nil
}

// namedLists returns the lists with a display name each. Default names that would be equal get a number.
func (c *Config) namedLists() []DNSBLConfig {
	lists := slices.Clone(c.DNSBL)
	for i := range lists {
		if lists[i].Name != "" {
			continue
		}
		base := PublicName(lists[i].Zone)
		name := base
		for n := 2; slices.ContainsFunc(lists, func(l DNSBLConfig) bool { return l.Name == name }); n++ {
			name = fmt.Sprintf("%s-%d", base, n)
		}
		lists[i].Name = name
	}
	return lists
}
