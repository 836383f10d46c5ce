package dnsrecords

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// DMARCVerdict is the result of looking for the DMARC record that applies to a domain. Its values are part of the API.
type DMARCVerdict string

// The verdicts.
const (
	DMARCPublished DMARCVerdict = "published"      // the domain has a valid record
	DMARCInherited DMARCVerdict = "inherited"      // the record of a parent domain applies
	DMARCMissing   DMARCVerdict = "missing"        // no record applies, and none needs repair
	DMARCMultiple  DMARCVerdict = "multiple"       // a name has several records, so receivers ignore them all
	DMARCInvalid   DMARCVerdict = "invalid"        // a record has a wrong version or policy
	DMARCDangling  DMARCVerdict = "dangling-cname" // the name is an alias, and its target has no record
	DMARCUnknown   DMARCVerdict = "unknown"        // a lookup failed
)

// DMARC describes the DMARC record that applies to a domain, or that was meant to.
type DMARC struct {
	Verdict DMARCVerdict
	Name    string   // the DNS name that the verdict is about, which may be that of a parent domain's record
	Found   []string // the records at Name, or the target of a dangling CNAME
	Policy  string   // none, quarantine or reject; set only if the record is published or inherited
	Err     error    // why the verdict is DMARCUnknown, if one lookup is the cause
}

// Suggested returns the record to publish. There is one only if the record is missing, because it would otherwise
// replace or override a policy that may be stricter.
func (d DMARC) Suggested() (r Record, ok bool) {
	if d.Verdict != DMARCMissing {
		return Record{}, false
	}
	return Record{d.Name, "v=DMARC1; p=none"}, true
}

// UnknownDMARC returns the result for a domain whose record could not be looked up. cause may be nil.
func UnknownDMARC(domain mail.Domain, cause error) DMARC {
	return DMARC{Verdict: DMARCUnknown, Name: dmarcPrefix + string(domain), Err: cause}
}

// ReadDMARC finds the DMARC record of a domain as a receiver does. Receivers skip a faulty record and use the parent
// domain's, so it reports the first faulty one that they would pass.
func ReadDMARC(ctx context.Context, dns host.DNS, domain mail.Domain) DMARC {
	walk := &dmarcWalk{DNS: dns}
	policyDomain, policy, err := msgauth.New(walk, msgauth.Settings{}).DMARCPolicy(ctx, domain)
	applied := dmarcPrefix + string(policyDomain)
	for i, answer := range walk.answers {
		if verdict := dmarcFault(answer.Text); verdict != "" {
			return DMARC{Verdict: verdict, Name: answer.Name, Found: answer.Text}
		}
		if answer.Name != applied {
			continue
		}
		found := DMARC{Verdict: DMARCInherited, Name: applied, Found: answer.Text, Policy: policy.String()}
		if i == 0 {
			found.Verdict = DMARCPublished
		}
		return found
	}
	if err != nil {
		return UnknownDMARC(domain, err)
	}
	for _, answer := range walk.answers {
		target, err := aliasTarget(ctx, dns, answer.Name)
		if err != nil {
			return UnknownDMARC(domain, err)
		}
		if target != "" {
			return DMARC{Verdict: DMARCDangling, Name: answer.Name, Found: []string{target}}
		}
	}
	return DMARC{Verdict: DMARCMissing, Name: dmarcPrefix + string(domain)}
}

// dmarcWalk records the answers that policy discovery gets, from the longest name to the shortest.
type dmarcWalk struct {
	host.DNS
	answers []dmarcAnswer
}

// dmarcAnswer holds the TXT records of one name that are meant as DMARC records.
type dmarcAnswer struct {
	Name string
	Text []string
}

// meantAsDMARC matches the version or the policy of a DMARC record, even if the rest is mistyped. It does not match
// the SPF records and verification tokens that a wildcard puts at every name.
var meantAsDMARC = regexp.MustCompile(`(?i)^\W*(v\W*)?dmarc\d?\b|\bv\s*=\s*dmarc|\bp\s*=\s*(none|quarantine|reject)\b`)

// TXT implements host.DNS.
func (w *dmarcWalk) TXT(ctx context.Context, name string) ([]string, error) {
	texts, err := w.DNS.TXT(ctx, name)
	if strings.HasPrefix(name, dmarcPrefix) {
		meant := slices.DeleteFunc(slices.Sorted(slices.Values(texts)), func(text string) bool { return !meantAsDMARC.MatchString(text) })
		w.answers = append(w.answers, dmarcAnswer{name, meant})
	}
	return texts, err
}

// dmarcFault returns what is wrong with the DMARC records of one name, or "" if there is none or a single valid one.
// Receivers discard a record with a wrong version before they count (RFC 9989 section 4.10).
func dmarcFault(texts []string) DMARCVerdict {
	records := slices.DeleteFunc(slices.Clone(texts), func(text string) bool {
		_, ok := msgauth.ParseDMARCRecord(text)
		return !ok
	})
	switch {
	case len(texts) == 0:
		return ""
	case len(records) > 1:
		return DMARCMultiple
	case len(records) == 0, !msgauth.HasDMARCPolicy(records[0]):
		return DMARCInvalid
	}
	return ""
}

// aliasTarget returns the target of a CNAME record at name, or "". No TXT record can be added beside a CNAME
// (RFC 1034 section 3.6.2). A wildcard CNAME does not count, because a new record would take precedence.
func aliasTarget(ctx context.Context, dns host.DNS, name string) (string, error) {
	resolver, ok := dns.(host.DANEResolver)
	if !ok {
		return "", nil
	}
	target, _, err := resolver.CNAME(ctx, name)
	if host.IsNotFound(err) {
		return "", nil
	}
	if err != nil || target == name {
		return "", err
	}
	wildcardTarget, _, err := resolver.CNAME(ctx, "_wildcard."+strings.TrimPrefix(name, dmarcPrefix))
	if err != nil || wildcardTarget == target {
		return "", err
	}
	return target, nil
}
