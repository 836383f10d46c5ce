package msgauth

import (
	"net/url"
	"strings"
)

// DMARCPolicy is what a domain asks to be done with mail that fails DMARC. A greater one is stricter.
type DMARCPolicy uint8

// The wishes.
const (
	PolicyNone DMARCPolicy = iota
	PolicyQuarantine
	PolicyReject
)

var policyNames = [...]string{"none", "quarantine", "reject"}

// String is the wish as records have it.
func (p DMARCPolicy) String() string { return policyNames[min(int(p), len(policyNames)-1)] }

// parsePolicy reads the value of a tag, or takes other if the tag is not there.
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

// dmarcRecord is a DMARC Policy Record (RFC 9989 section 4.7).
type dmarcRecord struct {
	// For mail from the domain itself, from those below it, and from those below it that do
	// not exist.
	p, sp, np DMARCPolicy
	// Only the same domain aligns, not one of the same organisation.
	strictDKIM, strictSPF bool
	// y: others register names below the domain. n: it is an organisation's. u: it does not say.
	psd byte
	// It says nothing that can be applied, and is only good for finding the organisation.
	noPolicy bool
}

// parseDMARCRecord reads a record; ok is false if it is none. Tags that are wrong or not known do
// not count (section 4.8), and of several equal ones the first does.
func parseDMARCRecord(s string) (r dmarcRecord, ok bool) {
	var t tags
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
	r.p, valid[0] = parsePolicy(t, "p", PolicyNone)
	r.sp, valid[1] = parsePolicy(t, "sp", r.p)
	r.np, valid[2] = parsePolicy(t, "np", r.sp)
	if !hasP || valid != [3]bool{true, true, true} { // section 4.10.1
		r.p, r.sp, r.np = PolicyNone, PolicyNone, PolicyNone
		r.noPolicy = !hasURI(t.get("rua"))
	}
	if strings.EqualFold(t.get("t"), "y") { // it is tried out: one step less
		for _, p := range []*DMARCPolicy{&r.p, &r.sp, &r.np} {
			*p = max(*p, 1) - 1
		}
	}
	r.strictDKIM = strings.EqualFold(t.get("adkim"), "s")
	r.strictSPF = strings.EqualFold(t.get("aspf"), "s")
	switch r.psd = 'u'; strings.ToLower(t.get("psd")) {
	case "y":
		r.psd = 'y'
	case "n":
		r.psd = 'n'
	}
	return r, true
}

// hasURI says whether a list has a URI to which reports could go.
func hasURI(list string) bool {
	for s := range strings.SplitSeq(list, ",") {
		if u, err := url.Parse(strings.Trim(s, whitespace)); err == nil && u.Scheme != "" {
			return true
		}
	}
	return false
}
