// Package idn turns international domains from the letters in which people write them into those of
// DNS, and back where nobody can be misled.
package idn

import (
	"slices"
	"strings"
	"unicode"

	"golang.org/x/net/idna"
)

const (
	acePrefix = "xn--"

	// What is longer is no name in DNS, in whatever letters, and would take minutes: the time for a label
	// grows with the square of its length, and a cell of a file may hold a megabyte.
	maxDomain = 2000
	maxLabel  = 63
)

// IsInvisible reports a character that people do not see and did not type, though it comes along when they
// copy an address: from a contact of Windows, say, or from a web page. The two that join letters, or keep
// them apart, belong to the words of some languages.
func IsInvisible(r rune) bool {
	switch {
	case r == 0xad, r == 0x200b, r == 0x200e, r == 0x200f, r == 0x2060, r == 0xfeff:
		return true
	}
	return 0x202a <= r && r <= 0x202e || 0x2066 <= r && r <= 0x2069
}

// StripInvisible is what people see of a text that they have typed or copied.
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

// ToASCII is a domain as DNS has it: bäcker.example is xn--bcker-gra.example. What is ASCII comes back as it
// is, and what can be no domain as people see it.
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
	// Beside an international label there may be one that is only known in mail, such as mail_1.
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

// AddressToASCII is ToASCII for what stands behind the last @ of an address, or for a domain.
func AddressToASCII(s string) string {
	s = StripInvisible(s)
	at := strings.LastIndexByte(s, '@') + 1
	return s[:at] + ToASCII(s[at:])
}

// Display gives a text for people, in which the labels of domains stand in their own letters. One that
// could be taken for another stays as it is; see shown.
func Display(text string) string {
	if !strings.Contains(text, acePrefix) { // mostly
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

// displayLabel gives a label in its own letters, if what people see leads back to it and is of one script.
// Scripts from right to left are left out: beside others, screens put them into an order of their own.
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

// allowedScripts are those that are shown. What Japanese, Koreans and Chinese mix is one.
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
			case r == 'ー' && len(script) == 3: // as long as the vowel before it
			case !unicode.In(r, script...) || latin && isRareLatin(r):
				return false
			}
		}
		return true
	})
}

// isRareLatin reports Latin letters that no language's everyday words have, or that lack nothing but a dot.
func isRareLatin(r rune) bool {
	return r == 'ı' || r == 'ĸ' || 0x180 <= r && r < 0x1e00 && !strings.ContainsRune("șțǎǐǒǔơư", r) || r >= 0x1f00
}

// isLatinConfusable reports a word of another alphabet, all of whose letters could be Latin ones.
func isLatinConfusable(label string) bool {
	return !strings.ContainsFunc(label, func(r rune) bool {
		return r >= 0x80 && !strings.ContainsRune("асԁеһіјӏорԛѕԝхуъьҽпгѵѡкмтвнзԍɡ"+"αβεικνορτυχωγηѐёїӧӑӓӗ", r)
	})
}

func isASCII(s string) bool {
	return strings.IndexFunc(s, func(r rune) bool { return r >= 0x80 }) < 0
}
