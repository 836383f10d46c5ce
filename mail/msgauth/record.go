package msgauth

import (
	"net/url"
	"strings"
)

// Wish is what a domain asks to be done with mail that fails DMARC. A greater one is stricter.
type Wish uint8

// The wishes.
const (
	WishNone Wish = iota
	WishQuarantine
	WishReject
)

var wishNames = [...]string{"none", "quarantine", "reject"}

// String is the wish as records have it.
func (w Wish) String() string { return wishNames[min(int(w), len(wishNames)-1)] }

// readWish reads the value of a tag, or takes other if the tag is not there.
func readWish(t tags, name string, other Wish) (w Wish, ok bool) {
	s, there := t.find(name)
	if !there {
		return other, true
	}
	for i, n := range wishNames {
		if strings.EqualFold(s, n) {
			return Wish(i), true
		}
	}
	return WishNone, false
}

// record is a DMARC Policy Record (RFC 9989 section 4.7).
type record struct {
	// For mail from the domain itself, from those below it, and from those below it that do
	// not exist.
	p, sp, np Wish
	// Only the same domain aligns, not one of the same organisation.
	strictDKIM, strictSPF bool
	// y: others register names below the domain. n: it is an organisation's. u: it does not say.
	psd byte
	// It says nothing that can be applied, and is only good for finding the organisation.
	void bool
}

// readRecord reads a record; ok is false if it is none. Tags that are wrong or not known do
// not count (section 4.8), and of several equal ones the first does.
func readRecord(s string) (r record, ok bool) {
	var t tags
	for part := range strings.SplitSeq(s, ";") {
		name, value, _ := strings.Cut(part, "=")
		name, value = strings.ToLower(strings.Trim(name, blanks)), strings.Trim(value, blanks)
		if len(t) == 0 && (name != "v" || value != "DMARC1") {
			return record{}, false
		}
		if _, again := t.find(name); !again && len(t) < maxTags {
			t = append(t, tag{name, value})
		}
	}
	_, hasP := t.find("p")
	var good [3]bool
	r.p, good[0] = readWish(t, "p", WishNone)
	r.sp, good[1] = readWish(t, "sp", r.p)
	r.np, good[2] = readWish(t, "np", r.sp)
	if !hasP || good != [3]bool{true, true, true} { // section 4.10.1
		r.p, r.sp, r.np = WishNone, WishNone, WishNone
		r.void = !hasURI(t.get("rua"))
	}
	if strings.EqualFold(t.get("t"), "y") { // it is tried out: one step less
		for _, w := range []*Wish{&r.p, &r.sp, &r.np} {
			*w = max(*w, 1) - 1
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
		if u, err := url.Parse(strings.Trim(s, blanks)); err == nil && u.Scheme != "" {
			return true
		}
	}
	return false
}
