// Package idn converts internationalized domain names from Unicode to their ASCII form, and back for display when
// the Unicode form cannot be mistaken for another name.
package idn

import (
	"slices"
	"strings"
	"unicode"

	"golang.org/x/net/idna"
)

const (
	acePrefix = "xn--"

	// Longer input cannot be a DNS name in any script, and converting it could take minutes: the time is quadratic
	// in the label length, and a field of an imported file may hold a megabyte.
	maxDomain = 2000
	maxLabel  = 63
)

// IsInvisible reports whether r is an invisible formatting character that users pick up unknowingly when they copy
// an address, for example from a Windows contact or a web page. The zero-width joiner and non-joiner are excluded,
// because they are part of the spelling in some languages.
func IsInvisible(r rune) bool {
	switch {
	case r == 0xad, r == 0x200b, r == 0x200e, r == 0x200f, r == 0x2060, r == 0xfeff:
		return true
	}
	return 0x202a <= r && r <= 0x202e || 0x2066 <= r && r <= 0x2069
}

// StripInvisible removes invisible characters and surrounding white space from user input. ASCII input is returned
// unchanged.
func StripInvisible(s string) string {
	if isASCII(s) {
		return s
	}
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if IsInvisible(r) {
			return -1
		}
		return r
	}, s))
}

// ToASCII converts a domain to A-labels: bäcker.example becomes xn--bcker-gra.example. ASCII input is returned
// unchanged. An invalid domain is returned with only its invisible characters removed.
func ToASCII(domain string) string {
	if len(domain) > maxDomain || isASCII(domain) {
		return domain
	}
	if domain = StripInvisible(domain); isASCII(domain) {
		return domain
	}
	if a, err := idna.Lookup.ToASCII(domain); err == nil {
		return a
	}
	// Convert each label separately, because IDNA rejects some labels that occur in mail, such as mail_1.
	labels := strings.Split(domain, ".")
	for i, label := range labels {
		switch a, err := idna.Lookup.ToASCII(label); {
		case isASCII(label) && strings.IndexFunc(label, func(r rune) bool { return !isLabelRune(r) }) < 0:
		case err != nil:
			return domain
		default:
			labels[i] = a
		}
	}
	return strings.Join(labels, ".")
}

// AddressToASCII applies ToASCII to the part of s after the last @, or to all of s if it has no @.
func AddressToASCII(s string) string {
	s = StripInvisible(s)
	at := strings.LastIndexByte(s, '@') + 1
	return s[:at] + ToASCII(s[at:])
}

// Display replaces the A-labels in text with their Unicode form. A label that could be mistaken for another is left
// unchanged; see displayLabel.
func Display(text string) string { //textmatch: decodes names for display
	if !strings.Contains(text, acePrefix) { // the common case
		return text
	}
	var out strings.Builder
	for text != "" {
		n := strings.IndexFunc(text, func(r rune) bool { return !isLabelRune(r) })
		if n < 0 {
			n = len(text)
		}
		if label, ok := displayLabel(text[:n]); ok {
			out.WriteString(label)
		} else {
			out.WriteString(text[:n])
		}
		text = text[n:]
		n = strings.IndexFunc(text, isLabelRune)
		if n < 0 {
			n = len(text)
		}
		out.WriteString(text[:n])
		text = text[n:]
	}
	return out.String()
}

func isLabelRune(r rune) bool {
	return r >= 0x80 || r == '-' || r == '_' || '0' <= r && r <= '9' || 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
}

// displayLabel returns the Unicode form of an A-label and whether it is safe to show. It must convert back to the
// same label, use a single script and not resemble a Latin word. Right-to-left scripts are excluded, because
// displays reorder them next to other text.
func displayLabel(label string) (string, bool) {
	if len(label) > maxLabel || !strings.HasPrefix(label, acePrefix) {
		return "", false
	}
	u, err := idna.Lookup.ToUnicode(label)
	if err != nil || isASCII(u) {
		return "", false
	}
	if roundTrip, err := idna.Lookup.ToASCII(u); err != nil || roundTrip != label {
		return "", false
	}
	return u, isSingleScript(u) && !isLatinConfusable(u)
}

// allowedScripts returns the scripts that are displayed in Unicode. The combinations used in Japanese, Korean and
// Chinese each count as one script.
func allowedScripts() [][]*unicode.RangeTable {
	return [][]*unicode.RangeTable{
		{unicode.Latin}, {unicode.Cyrillic}, {unicode.Greek}, {unicode.Armenian}, {unicode.Georgian}, {unicode.Thai}, {unicode.Devanagari},
		{unicode.Han, unicode.Hiragana, unicode.Katakana}, {unicode.Han, unicode.Hangul}, {unicode.Han, unicode.Bopomofo},
	}
}

func isSingleScript(label string) bool {
	return slices.ContainsFunc(allowedScripts(), func(script []*unicode.RangeTable) bool {
		latin := script[0] == unicode.Latin
		for _, r := range label {
			switch {
			case r == '-' || '0' <= r && r <= '9':
			case r == 'ー' && len(script) == 3: // the Japanese long vowel mark
			case !unicode.In(r, script...) || latin && isRareLatin(r):
				return false
			}
		}
		return true
	})
}

// isRareLatin reports whether r is a Latin character that is not in everyday use in any language, or that differs
// from a common one only by a missing dot.
func isRareLatin(r rune) bool {
	return r == 'ı' || r == 'ĸ' || 0x180 <= r && r < 0x1e00 && !strings.ContainsRune("șțǎǐǒǔơư", r) || r >= 0x1f00
}

// isLatinConfusable reports whether all non-ASCII characters in label are homoglyphs of Latin characters.
func isLatinConfusable(label string) bool {
	return !strings.ContainsFunc(label, func(r rune) bool {
		return r >= 0x80 && !strings.ContainsRune("асԁеһіјӏорԛѕԝхуъьҽпгѵѡкмтвнзԍɡ"+"αβεικνορτυχωγηѐёїӧӑӓӗ", r)
	})
}

func isASCII(s string) bool {
	return strings.IndexFunc(s, func(r rune) bool { return r >= 0x80 }) < 0
}
