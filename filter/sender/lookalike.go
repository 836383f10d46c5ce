package sender

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"
	"golang.org/x/text/unicode/norm"

	"bsmtpd/mail"
)

// Likeness is how closely a domain resembles another.
type Likeness uint8

// The degrees of likeness, in increasing order.
const (
	Unlike      Likeness = iota
	OtherSuffix          // the same name under another public suffix, which often has the same owner
	Similar              // one typing error or some accents apart, or it contains the other domain
	Confusable           // it differs only in characters that look the same
)

// Lookalike is a sender's domain that resembles one of the recipient's own.
type Lookalike struct {
	Likeness    Likeness
	Domain, Own mail.Domain
}

// Short names resemble each other by chance. These are the minimum lengths, in characters, of a name that is compared
// at all, and of one that is checked for typing errors. Letters from another script count in a name of any length.
const (
	minNameLen = 5
	minTypoLen = 6
)

// FindLookalike returns the domain in own that d resembles most. It returns the zero value if there is none, or if d
// belongs to the same organization as any of them.
func FindLookalike(d mail.Domain, own []mail.Domain) (best Lookalike) {
	org := Organization(d)
	if IsShared(org) {
		return best
	}
	forms := formsOf(d, org)
	for _, o := range own {
		ownOrg := Organization(o)
		if ownOrg == org {
			return Lookalike{}
		}
		if l := compare(forms, formsOf(ownOrg, ownOrg)); l > best.Likeness {
			best = Lookalike{l, d, ownOrg}
		}
	}
	return best
}

// domainForms holds the forms in which a domain is compared.
type domainForms struct {
	dotted       string // the whole domain between dots, and with dots for hyphens
	name, suffix string // the organization's first label in Unicode, and the public suffix that follows it

	latin, skeleton           string // of name
	plainLatin, plainSkeleton string // of name without accents
}

// formsOf returns the forms of d, whose organizational domain is org.
func formsOf(d, org mail.Domain) domainForms {
	label, suffix, _ := strings.Cut(string(org), ".")
	f := domainForms{dotted: "." + strings.ReplaceAll(string(d), "-", ".") + ".", name: toUnicode(label), suffix: suffix}
	f.latin = strings.Map(toLatin, f.name)
	f.skeleton = skeleton(f.latin)
	f.plainLatin, f.plainSkeleton = f.latin, f.skeleton
	if plain := stripAccents(f.name); plain != f.name {
		f.plainLatin = strings.Map(toLatin, plain)
		f.plainSkeleton = skeleton(f.plainLatin)
	}
	return f
}

// compare returns the likeness of d to the organizational domain own.
func compare(d, own domainForms) Likeness {
	length := utf8.RuneCountInString(own.name)
	switch {
	case d.name != own.name && d.latin == own.latin:
		return Confusable
	case length < minNameLen:
		return Unlike
	case d.name == own.name && isGenericTLD(own.suffix) && isOneEditApart(d.suffix, own.suffix): // .co for .com, but not .be for .de
		return Similar
	case d.name == own.name:
		return OtherSuffix
	case d.skeleton == own.skeleton:
		return Confusable
	case d.plainSkeleton == own.plainSkeleton, strings.Contains(d.dotted, own.dotted),
		length >= minTypoLen && isOneEditApart(d.plainLatin, own.plainLatin):
		return Similar
	}
	return Unlike
}

// isGenericTLD reports whether a public suffix is a top-level domain that belongs to no country.
func isGenericTLD(suffix string) bool { return len(suffix) > 2 && !strings.Contains(suffix, ".") }

func toUnicode(label string) string {
	if u, err := idna.Punycode.ToUnicode(label); err == nil {
		return u
	}
	return label
}

// homoglyphs lists, for a Latin letter, the Cyrillic, Greek, Armenian and phonetic letters that look like it.
var homoglyphs = []struct {
	latin  rune
	others string
}{
	{'a', "аαɑ"}, {'b', "ьƅ"}, {'c', "сϲᴄ"}, {'d', "ԁ"}, {'e', "еҽ"}, {'g', "ɡց"}, {'h', "һհ"}, {'i', "іιıɩ"},
	{'j', "јϳȷ"}, {'k', "кκĸ"}, {'l', "ӏǀ"}, {'m', "м"}, {'n', "пηո"}, {'o', "оοօᴏ"}, {'p', "рρ"}, {'q', "ԛզ"},
	{'r', "г"}, {'s', "ѕꜱ"}, {'t', "тτ"}, {'u', "υս"}, {'v', "νѵᴠ"}, {'w', "ԝѡωᴡ"}, {'x', "хχ"}, {'y', "уγү"}, {'z', "ᴢ"},
}

// toLatin returns the Latin letter that r looks like, or else r.
func toLatin(r rune) rune {
	if r < utf8.RuneSelf {
		return r
	}
	for _, h := range homoglyphs {
		if strings.ContainsRune(h.others, r) {
			return h.latin
		}
	}
	return r
}

// skeleton returns a form of name that is equal for names that look the same, in the manner of Unicode TS 39
// section 4. name must have been mapped with toLatin.
func skeleton(name string) string {
	for _, pair := range [][2]string{{"m", "rn"}, {"w", "vv"}, {"0", "o"}, {"1", "l"}} {
		name = strings.ReplaceAll(name, pair[0], pair[1])
	}
	return name
}

func stripAccents(name string) string {
	return strings.Map(func(r rune) rune {
		if r >= utf8.RuneSelf && unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFD.String(name))
}

// isOneEditApart reports whether inserting, deleting or replacing one character, or swapping two adjacent ones, turns
// s into t.
func isOneEditApart(s, t string) bool {
	a, b := []rune(s), []rune(t)
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for len(a) > 0 && len(b) > 0 && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return max(len(a), len(b)) == 1 || len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
}
