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

// maxTXTStringBytes is the maximum length of one string in a TXT record (RFC 1035 section 3.3).
const maxTXTStringBytes = 255

// SplitTXT splits text into the strings of a TXT record. Readers concatenate them without spaces.
func SplitTXT(text string) []string {
	var out []string
	for ; len(text) > maxTXTStringBytes; text = text[maxTXTStringBytes:] {
		out = append(out, text[:maxTXTStringBytes])
	}
	return append(out, text)
}

// ZoneEntry formats the record for a BIND, NSD, Knot or PowerDNS zone file.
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

// Printable returns a copy of published records for display. Each byte outside printable ASCII is written as \DDD, as
// in a zone file, which also reveals a tab or a no-break space that invalidates a record.
func Printable(records []string) []string {
	out := slices.Clone(records)
	for i, text := range records {
		var b strings.Builder
		for _, c := range []byte(text) {
			if c < ' ' || c > '~' {
				fmt.Fprintf(&b, `\%03d`, c)
			} else {
				b.WriteByte(c)
			}
		}
		out[i] = b.String()
	}
	return out
}

// State is the result of comparing a published record with the expected one.
type State string

// The states.
const (
	Correct   State = "right"
	Incorrect State = "wrong"   // a different record is published
	Absent    State = "absent"  // no record is published
	Unknown   State = "unknown" // the lookup failed temporarily
)

// DKIMRecordName returns the DNS name of a DKIM key record.
func DKIMRecordName(selector, domain string) string { return selector + "._domainkey." + domain }

// Record is a TXT record.
type Record struct{ Name, Text string }

// SigningKey is a DKIM private key and its selector.
type SigningKey struct {
	Selector string
	Secret   []byte
}

// SigningKeys returns the RSA key of k and, if there is one, its Ed25519 key.
func SigningKeys(k *relay.DKIMKey) []SigningKey {
	out := []SigningKey{{k.Selector, k.RSA}}
	if len(k.Ed25519) > 0 {
		out = append(out, SigningKey{k.Ed25519Selector(), k.Ed25519})
	}
	return out
}

// DKIMRecords returns the TXT records to publish for a DKIM key.
func DKIMRecords(domain mail.Domain, k *relay.DKIMKey) ([]Record, error) {
	var out []Record
	for _, s := range SigningKeys(k) {
		text, err := DKIMRecordText(s.Secret)
		if err != nil {
			return nil, fmt.Errorf("DKIM key %s of %s is corrupt; remove it and create a new one: %w", s.Selector, domain, err)
		}
		out = append(out, Record{DKIMRecordName(s.Selector, string(domain)), text})
	}
	return out, nil
}

// Verify compares the DKIM key record r with the published one. reason explains any state other than Correct.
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

// maxZoneCandidates is how many names, from the domain upward, misplacedRecordHint tries as the zone.
const maxZoneCandidates = 3

// misplacedRecordHint searches common wrong locations for a record that is missing at name. It returns advice to
// append to the error, or "" if it finds nothing. Most DNS providers' forms append the zone to the name, so a user
// who enters the full name gets the zone twice.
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

// parseTags parses the tag list of a DKIM key record. It removes white space, which is insignificant in a key and
// which DNS providers' forms may insert.
func parseTags(record string) map[string]string {
	out := map[string]string{}
	for part := range strings.SplitSeq(record, ";") {
		if name, value, ok := strings.Cut(part, "="); ok {
			out[strings.TrimSpace(name)] = strings.Join(strings.Fields(value), "")
		}
	}
	return out
}
