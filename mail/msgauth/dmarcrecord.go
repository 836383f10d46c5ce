package msgauth

import (
	"net/url"
	"strconv"
	"strings"

	"bsmtpd/mail"
)

// DMARCPolicy is the handling that a domain requests for mail that fails DMARC. Greater values are stricter.
type DMARCPolicy uint8

// The DMARC policies.
const (
	PolicyNone DMARCPolicy = iota
	PolicyQuarantine
	PolicyReject
)

var policyNames = [...]string{"none", "quarantine", "reject"}

// String returns the policy as written in a DMARC record.
func (p DMARCPolicy) String() string { return policyNames[min(int(p), len(policyNames)-1)] }

// parsePolicy parses the named policy tag. It returns fallback if the tag is absent.
func parsePolicy(t tags, name string, fallback DMARCPolicy) (p DMARCPolicy, ok bool) {
	s, present := t.find(name)
	if !present {
		return fallback, true
	}
	for i, n := range policyNames {
		if strings.EqualFold(s, n) {
			return DMARCPolicy(i), true
		}
	}
	return PolicyNone, false
}

// DMARCRecord is a DMARC Policy Record as published (RFC 9989 section 4.7), with defaults for absent tags.
type DMARCRecord struct {
	Domain mail.Domain // the policy domain, at which the record was found
	// The policies for the domain itself, its subdomains, and its nonexistent subdomains.
	P, SP, NP DMARCPolicy
	// Strict alignment requires identical domains, not just the same organizational domain.
	StrictDKIM, StrictSPF bool

	Testing        bool   // t=y
	Percent        int    // pct= of RFC 7489
	FailureOptions string // fo=
	RUA            string // the unparsed list of URIs for aggregate reports
}

// effective returns the policy to apply in place of p, which is one step weaker in test mode. RFC 9989 replaced pct=0
// by t=y, but many domains still publish it. Other percentages count as 100.
func (r *DMARCRecord) effective(p DMARCPolicy) DMARCPolicy {
	if r.Testing || r.Percent == 0 {
		return max(p, 1) - 1
	}
	return p
}

// ParseDMARCRecord parses a TXT record, leaving Domain empty; ok is false if it is not a DMARC record.
func ParseDMARCRecord(s string) (r DMARCRecord, ok bool) {
	parsed, ok := parseDMARCRecord(s)
	return parsed.DMARCRecord, ok
}

// dmarcRecord is a DMARCRecord with what policy discovery needs in addition.
type dmarcRecord struct {
	DMARCRecord
	// The one of P, SP and NP that applies to the author domain; set by discoverPolicy.
	requested DMARCPolicy
	// 'y' for a public suffix domain, 'n' for an organizational domain, 'u' if unspecified.
	psd byte
	// The record has no usable policy and serves only to determine the organizational domain.
	noPolicy bool
}

// parseDMARCRecord parses a TXT record; ok is false if it is not a DMARC record. Malformed and unknown tags are
// ignored (RFC 9989 section 4.8). Of duplicate tags, the first is used.
func parseDMARCRecord(s string) (r dmarcRecord, ok bool) {
	t := make(tags, 0, 12)
	for part := range strings.SplitSeq(s, ";") {
		name, value, _ := strings.Cut(part, "=")
		name, value = strings.ToLower(strings.Trim(name, whitespace)), strings.Trim(value, whitespace)
		if len(t) == 0 && (name != "v" || value != "DMARC1") {
			return dmarcRecord{}, false
		}
		if _, duplicate := t.find(name); !duplicate && len(t) < maxTags {
			t = append(t, tag{name, value})
		}
	}
	_, hasP := t.find("p")
	var valid [3]bool
	r.P, valid[0] = parsePolicy(t, "p", PolicyNone)
	r.SP, valid[1] = parsePolicy(t, "sp", r.P)
	r.NP, valid[2] = parsePolicy(t, "np", r.SP)
	if !hasP || valid != [3]bool{true, true, true} { // RFC 9989 section 4.10.1
		r.P, r.SP, r.NP = PolicyNone, PolicyNone, PolicyNone
		r.noPolicy = !hasURI(t.get("rua"))
	}
	r.Testing, r.Percent = strings.EqualFold(t.get("t"), "y"), 100
	if pct, err := strconv.ParseUint(t.get("pct"), 10, 8); err == nil && pct < 100 {
		r.Percent = int(pct)
	}
	r.RUA, r.FailureOptions = t.get("rua"), "0"
	if fo := strings.ToLower(stripSpace(t.get("fo"))); fo != "" && len(fo) <= len("0:1:d:s") && strings.Trim(fo, "01ds:") == "" {
		r.FailureOptions = strings.Clone(fo)
	}
	r.StrictDKIM = strings.EqualFold(t.get("adkim"), "s")
	r.StrictSPF = strings.EqualFold(t.get("aspf"), "s")
	switch r.psd = 'u'; strings.ToLower(t.get("psd")) {
	case "y":
		r.psd = 'y'
	case "n":
		r.psd = 'n'
	}
	return r, true
}

// hasURI reports whether a comma-separated list contains a valid reporting URI.
func hasURI(list string) bool {
	for s := range strings.SplitSeq(list, ",") {
		if u, err := url.Parse(strings.Trim(s, whitespace)); err == nil && u.Scheme != "" {
			return true
		}
	}
	return false
}
