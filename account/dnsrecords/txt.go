package dnsrecords

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// maxTXTStringBytes is what one string of a TXT record holds (RFC 1035 section 3.3).
const maxTXTStringBytes = 255

// SplitTXT cuts the text of a TXT record. Whoever reads it joins them without a blank.
func SplitTXT(text string) []string {
	var out []string
	for ; len(text) > maxTXTStringBytes; text = text[maxTXTStringBytes:] {
		out = append(out, text[:maxTXTStringBytes])
	}
	return append(out, text)
}

// ZoneEntry is the record as zone files have it: those of BIND, NSD, Knot and PowerDNS.
func (r Record) ZoneEntry() string {
	pieces := SplitTXT(r.Text)
	for i, p := range pieces {
		pieces[i] = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(p) + `"`
	}
	if len(pieces) == 1 {
		return fmt.Sprintf("%s. IN TXT %s\n", r.Name, pieces[0])
	}
	return fmt.Sprintf("%s. IN TXT (\n\t%s )\n", r.Name, strings.Join(pieces, "\n\t"))
}

// State is whether a live record is right.
type State string

// The states.
const (
	Correct   State = "right"
	Incorrect State = "wrong"   // there is another one
	Absent    State = "absent"  // there is none
	Unknown   State = "unknown" // DNS gives no answer now
)

// DKIMRecordName is where the record of a key stands.
func DKIMRecordName(selector, domain string) string { return selector + "._domainkey." + domain }

// Record is a TXT record.
type Record struct{ Name, Text string }

// Secret is one of a key's, with the selector of its own.
type Secret struct {
	Selector string
	Secret   []byte
}

// Secrets are what a key signs with.
func Secrets(k *relay.DKIMKey) []Secret {
	out := []Secret{{k.Selector, k.RSA}}
	if len(k.Ed25519) > 0 {
		out = append(out, Secret{k.Ed25519Selector(), k.Ed25519})
	}
	return out
}

// DKIMRecords gives the records that belong to a key.
func DKIMRecords(domain mail.Domain, k *relay.DKIMKey) ([]Record, error) {
	var out []Record
	for _, s := range Secrets(k) {
		text, err := DKIMRecordText(s.Secret)
		if err != nil {
			return nil, fmt.Errorf("DKIM key %s of %s is corrupt; remove it and create a new one: %w", s.Selector, domain, err)
		}
		out = append(out, Record{DKIMRecordName(s.Selector, string(domain)), text})
	}
	return out, nil
}

// Verify compares the record of a key with what is in DNS. words say what is wrong.
func (r Record) Verify(ctx context.Context, dns host.DNS) (s State, reason string) {
	published, err := dns.TXT(ctx, r.Name)
	switch {
	case host.IsNotFound(err), err == nil && len(published) == 0:
		_, domain, _ := strings.Cut(r.Name, "._domainkey.")
		key := parseTags(r.Text)["p"]
		return Absent, "there is no TXT record at " + r.Name + misplacedRecordHint(ctx, dns, r.Name, domain, func(text string) bool { return parseTags(text)["p"] == key })
	case err != nil:
		return Unknown, fmt.Sprintf("DNS lookup for %s failed: %v", r.Name, err)
	case len(published) > 1:
		return Incorrect, fmt.Sprintf("there are %d TXT records at %s; keep only a single record, containing this key", len(published), r.Name)
	}
	have, wanted := parseTags(published[0]), parseTags(r.Text)
	switch {
	case strings.ContainsAny(published[0], "\\\""):
		return Incorrect, fmt.Sprintf("the record at %s contains backslashes or quotation marks; remove them", r.Name)
	case have["p"] == wanted["p"] && keyType(have) == keyType(wanted):
		return Correct, ""
	case have["p"] == "":
		return Incorrect, fmt.Sprintf("the record at %s has no key (p=)", r.Name)
	case strings.HasPrefix(wanted["p"], have["p"]):
		return Incorrect, fmt.Sprintf("the key at %s is truncated to %d of %d characters; enter the complete record", r.Name, len(have["p"]), len(wanted["p"]))
	}
	return Incorrect, "the record at " + r.Name + " contains a different key"
}

// maxZoneCandidates is how many zones a domain is taken to be in.
const maxZoneCandidates = 3

// misplacedRecordHint says where else a record stands that is missing at a name of a domain; "": nowhere. Most
// providers' forms put the domain behind the name by themselves, and people enter it, too.
func misplacedRecordHint(ctx context.Context, dns host.DNS, name, domain string, match func(text string) bool) string {
	existsAt := func(location string) bool {
		published, _ := dns.TXT(ctx, location)
		return slices.ContainsFunc(published, match)
	}
	zone := domain
	for range maxZoneCandidates {
		if location := name + "." + zone; existsAt(location) {
			relative := strings.TrimSuffix(strings.TrimSuffix(name, zone), ".")
			if relative == "" {
				relative = "@ (or nothing)"
			}
			return fmt.Sprintf(", but there is one at %s; your DNS provider appends %s automatically, so enter %s as the name", location, zone, relative)
		}
		_, parent, _ := strings.Cut(zone, ".")
		if zone = parent; !strings.Contains(zone, ".") {
			break
		}
	}
	if name != domain && existsAt(domain) {
		return fmt.Sprintf(", but the record was found at %s; enter %s as the name", domain, strings.TrimSuffix(name, "."+domain))
	}
	return ""
}

func keyType(tags map[string]string) string {
	if k := tags["k"]; k != "" {
		return k
	}
	return "rsa"
}

// parseTags reads the list of a key record. Blanks mean nothing in a key, and providers' forms add some.
func parseTags(record string) map[string]string {
	out := map[string]string{}
	for part := range strings.SplitSeq(record, ";") {
		if name, value, ok := strings.Cut(part, "="); ok {
			out[strings.TrimSpace(name)] = strings.Join(strings.Fields(value), "")
		}
	}
	return out
}
