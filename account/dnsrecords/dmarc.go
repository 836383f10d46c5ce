package dnsrecords

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"bsmtpd/host"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// DMARCVerdict is the result of looking for the DMARC record that applies to a domain. Its values are part of the API.
type DMARCVerdict string

// The verdicts.
const (
	DMARCPublished DMARCVerdict = "published"      // the domain has a valid record
	DMARCInherited DMARCVerdict = "inherited"      // the record of a parent domain applies
	DMARCPartial   DMARCVerdict = "partial"        // a parent domain's record applies, but not at receivers that follow RFC 7489
	DMARCMissing   DMARCVerdict = "missing"        // no record applies, and none needs repair
	DMARCMultiple  DMARCVerdict = "multiple"       // a name has several records, so receivers ignore them all
	DMARCInvalid   DMARCVerdict = "invalid"        // a record has a syntax error
	DMARCDangling  DMARCVerdict = "dangling-cname" // the name is an alias, and its target has no record
	DMARCUnknown   DMARCVerdict = "unknown"        // a lookup failed
)

// DMARC describes the DMARC record that applies to a domain, or that was meant to.
type DMARC struct {
	Verdict DMARCVerdict
	Name    string     // the DNS name that the verdict is about, which may be that of a parent domain's record
	Found   []string   // the records at Name, or the target of a dangling CNAME
	Policy  string     // none, quarantine or reject; set only if the record is published or inherited
	Fault   DMARCFault // why the verdict is DMARCInvalid
	Parent  string     // the DNS name of the record that only some receivers read, if the verdict is DMARCPartial
	Err     error      // why the verdict is DMARCUnknown, if one lookup is the cause

	// Suggested is the text of a record to publish at Name. It is empty unless the verdict is DMARCMissing or
	// DMARCPartial, because a new record would otherwise replace or override a policy that may be stricter.
	Suggested string
}

// Why explains the verdict to staff. The setup instructions and the customer portal have their own texts.
func (d DMARC) Why() string {
	switch d.Verdict {
	case DMARCInherited:
		return "the parent domain's record applies"
	case DMARCPartial:
		return "there is no DMARC record, and receivers that follow RFC 7489 do not read the one at " + d.Parent
	case DMARCMissing:
		return "there is no DMARC record; Gmail, Yahoo and Microsoft require one of bulk senders"
	case DMARCMultiple:
		return "there are several DMARC records, so receivers ignore them all; keep only one"
	case DMARCInvalid:
		return "the record is invalid: " + i18n.DMARCFault("en", d.Fault.Cause, d.Fault.Tag)
	case DMARCDangling:
		return "the name is a CNAME whose target has no DMARC record; publish the record there, or correct the CNAME"
	case DMARCUnknown:
		return "the DNS lookup was inconclusive; try again later"
	}
	return ""
}

// UnknownDMARC returns the result for a domain whose record could not be looked up. cause may be nil.
func UnknownDMARC(domain mail.Domain, cause error) DMARC {
	return DMARC{Verdict: DMARCUnknown, Name: dmarcPrefix + string(domain), Err: cause}
}

// ReadDMARC finds the DMARC record of a domain as receivers do. Those that follow RFC 9989 walk the DNS tree. Those that
// follow RFC 7489 read only the records of the domain and of its registered domain (section 6.6.3). Receivers may skip
// a faulty record and use a parent domain's, so it reports the first faulty one that they would pass.
func ReadDMARC(ctx context.Context, dns host.DNS, domain mail.Domain) DMARC {
	registered, err := publicsuffix.EffectiveTLDPlusOne(string(domain))
	if err != nil { // the domain is itself a public suffix
		registered = string(domain)
	}
	own, fallback := dmarcPrefix+string(domain), dmarcPrefix+registered
	walk := &dmarcWalk{DNS: dns}
	record, policy, err := msgauth.New(walk, msgauth.Settings{}).DMARCPolicy(ctx, domain)
	applied := dmarcPrefix + string(record.Domain)
	if err == nil && applied != own && !hasAnswer(walk.answers, fallback) { // a psd tag has ended the walk early
		if _, err = walk.TXT(ctx, fallback); host.IsNotFound(err) {
			err = nil
		}
	}
	// The domain's owner cannot repair the record of a public suffix. An error there matters only if it hides a record
	// at the registered domain, which p=none must not override.
	hasFallback := len(textsAt(walk.answers, fallback)) > 0
	owned := slices.Clone(walk.answers)
	if record.Domain != "" || !hasFallback {
		owned = slices.DeleteFunc(owned, func(a dmarcAnswer) bool { return a.Name != own && a.isPublicSuffix(fallback) })
	}
	for _, answer := range owned {
		if verdict, fault := checkDMARCRecords(answer.Text); verdict != "" {
			return DMARC{Verdict: verdict, Name: answer.Name, Found: answer.Text, Fault: fault}
		}
	}
	onlySuffix := !hasAnswer(owned, applied) && !hasAnswer(owned, fallback)
	switch {
	case err != nil:
		return UnknownDMARC(domain, err)
	case applied == own:
		return DMARC{Verdict: DMARCPublished, Name: own, Found: textsAt(owned, own), Policy: policy.String()}
	case hasFallback && !onlySuffix:
		return DMARC{Verdict: DMARCInherited, Name: applied, Found: textsAt(walk.answers, applied), Policy: policy.String()}
	}
	if dangling, ok := findDanglingAlias(ctx, dns, domain, owned); ok {
		return dangling
	}
	if record.Domain == "" {
		return DMARC{Verdict: DMARCMissing, Name: own, Suggested: "v=DMARC1; p=none"}
	}
	if !hasAnswer(owned, applied) {
		record.RUA = "" // these reports go to the operator of the public suffix
	}
	return DMARC{Verdict: DMARCPartial, Name: own, Parent: applied, Suggested: equivalentRecord(record, policy)}
}

// equivalentRecord returns the text of a record for a domain that inherits a policy from parent. The new record
// overrides the parent's, so it repeats every tag that affects the handling of mail.
func equivalentRecord(parent msgauth.DMARCRecord, inherited msgauth.DMARCPolicy) string {
	policy := max(inherited, parent.SP) // np= applies only while the domain has no DNS records
	text := "v=DMARC1; p=" + policy.String()
	if parent.NP != policy {
		text += "; np=" + parent.NP.String()
	}
	if parent.StrictDKIM {
		text += "; adkim=s"
	}
	if parent.StrictSPF {
		text += "; aspf=s"
	}
	if parent.Testing {
		text += "; t=y"
	}
	if parent.Percent < 100 {
		text += fmt.Sprintf("; pct=%d", parent.Percent)
	}
	if parent.RUA != "" {
		text += "; rua=" + parent.RUA
	}
	return text
}

// findDanglingAlias reports the first name that is an alias and has no record. ok is also true if a lookup fails.
func findDanglingAlias(ctx context.Context, dns host.DNS, domain mail.Domain, answers []dmarcAnswer) (result DMARC, ok bool) {
	for _, answer := range answers {
		if len(answer.Text) > 0 {
			continue
		}
		target, err := aliasTarget(ctx, dns, answer.Name)
		if err != nil {
			return UnknownDMARC(domain, err), true
		}
		if target != "" {
			return DMARC{Verdict: DMARCDangling, Name: answer.Name, Found: []string{target}}, true
		}
	}
	return DMARC{}, false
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

// isPublicSuffix reports whether the name is above registered, which is the name of the registered domain's record,
// or whether it declares itself a public suffix (RFC 9989 section 5.2).
func (a dmarcAnswer) isPublicSuffix(registered string) bool {
	if len(a.Name) < len(registered) {
		return true
	}
	return slices.ContainsFunc(a.Text, func(text string) bool { return parseTags(strings.ToLower(text))["psd"] == "y" })
}

func hasAnswer(answers []dmarcAnswer, name string) bool {
	return slices.ContainsFunc(answers, func(a dmarcAnswer) bool { return a.Name == name })
}

func textsAt(answers []dmarcAnswer, name string) []string {
	for _, a := range answers {
		if a.Name == name {
			return a.Text
		}
	}
	return nil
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

// checkDMARCRecords returns what is wrong with the DMARC records of one name, or "" if there is none or a single valid one.
// Receivers discard a record with a wrong version before they count (RFC 9989 section 4.10).
func checkDMARCRecords(texts []string) (DMARCVerdict, DMARCFault) {
	records := slices.DeleteFunc(slices.Clone(texts), func(text string) bool {
		_, ok := msgauth.ParseDMARCRecord(text)
		return !ok
	})
	switch {
	case len(texts) == 0:
		return "", DMARCFault{}
	case len(records) > 1:
		return DMARCMultiple, DMARCFault{}
	case len(records) == 0:
		records = texts
	}
	if fault := checkDMARCSyntax(records[0]); fault.Cause != "" {
		return DMARCInvalid, fault
	}
	return "", DMARCFault{}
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
