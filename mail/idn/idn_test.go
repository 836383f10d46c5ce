package idn

import (
	"strings"
	"testing"

	"golang.org/x/net/idna"
)

func TestToASCIIAndDisplay(t *testing.T) {
	for typed, want := range map[string][2]string{
		"café.example":           {"xn--caf-dma.example", "café.example"},
		"CAFE\u0301.Example":     {"xn--caf-dma.example", "café.example"}, // upper case, and decomposed as on macOS
		"info@bücher.example":    {"info@xn--bcher-kva.example", "info@bücher.example"},
		"jörg@café.example":      {"jörg@xn--caf-dma.example", "jörg@café.example"},
		"日本語テスト。example":         {"xn--zckzah9945czlbtz6h.example", "日本語テスト.example"},
		"пример.example":         {"xn--e1afmkfd.example", "пример.example"},
		"straße.example":         {"xn--strae-oqa.example", "straße.example"},
		"jansen.example":         {"jansen.example", "jansen.example"},
		"_x.Jansen.example":      {"_x.Jansen.example", "_x.Jansen.example"},
		"a b.é":                  {"a b.é", "a b.é"},
		"":                       {"", ""},
		"аррӏе.example":          {"xn--80ak6aa92e.example", "xn--80ak6aa92e.example"}, // all Cyrillic
		"pаypal.example":         {"xn--pypal-4ve.example", "xn--pypal-4ve.example"},   // one Cyrillic character
		"tımes.example":          {"xn--tmes-lza.example", "xn--tmes-lza.example"},     // dotless i
		"☃.example":              {"xn--n3h.example", "xn--n3h.example"},
		"אבג.example":            {"xn--4dbcd.example", "xn--4dbcd.example"},
		"xn--caf-dma.example":    {"xn--caf-dma.example", "café.example"},
		"xn--zz.example":         {"xn--zz.example", "xn--zz.example"}, // invalid Punycode
		"xn--jansen-.example":    {"xn--jansen-.example", "xn--jansen-.example"},
		"mail_1.café.example":    {"mail_1.xn--caf-dma.example", "mail_1.café.example"},
		"mx.café.xn--zz.":        {"mx.xn--caf-dma.xn--zz.", "mx.café.xn--zz."},
		"mx.xn--caf-dma.xn--zz.": {"mx.xn--caf-dma.xn--zz.", "mx.café.xn--zz."},
	} {
		if a := AddressToASCII(typed); a != want[0] {
			t.Errorf("%s is %s in DNS, want %s", typed, a, want[0])
		}
		if s := Display(want[0]); s != want[1] {
			t.Errorf("%s is shown as %s, want %s", want[0], s, want[1])
		}
	}
	if got, want := Display("Mail for <a@xn--caf-dma.example> goes to xn--caf-dma.example:26/none."), "Mail for <a@café.example> goes to café.example:26/none."; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// An address copied from a contact or a web page may contain invisible characters. A list entry with them would
// never match, although it appears correct.
func TestInvisibleCharactersAreStripped(t *testing.T) {
	for copied, want := range map[string]string{
		"\u202aanna@jansen.example\u202c":       "anna@jansen.example", // as copied from Windows
		"\u2068anna\u200b@jansen.example\u2069": "anna@jansen.example",
		"anna@jansen\u00ad.example\u00a0":       "anna@jansen.example",
		"\ufeffjansen.example":                  "jansen.example",
		"jansen.example\u200f":                  "jansen.example",
		"\u202ajörg@café.example\u202c":         "jörg@xn--caf-dma.example",
		"می\u200cخواهم@jansen.example":          "می\u200cخواهم@jansen.example", // the non-joiner is part of the spelling
	} {
		if got := AddressToASCII(copied); got != want {
			t.Errorf("%+q is read as %+q, want %+q", copied, got, want)
		}
	}
}

// A huge field in an imported file must not keep the server busy for minutes.
func TestWhatIsTooLongForADomainStaysAsItIs(t *testing.T) {
	var long strings.Builder
	for i := range 300_000 {
		long.WriteRune(rune(0x4e00 + i*7919%20_000))
	}
	if got := AddressToASCII("a@" + long.String()); got != "a@"+long.String() {
		t.Errorf("it became %.50q…", got)
	}
}

func FuzzDisplay(f *testing.F) {
	for _, s := range []string{"xn--caf-dma.example", "a@xn--bcher-kva.x b", "xn--80ak6aa92e", "xn--xn---epa"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		shown := Display(s)
		if again := Display(shown); again != shown {
			t.Errorf("%q is shown as %q, and that as %q", s, shown, again)
		}
		// The displayed form must convert back to the original domain.
		if a, err := idna.Lookup.ToASCII(s); err == nil && isASCII(s) && a == s && len(s) < 255 && ToASCII(shown) != s {
			t.Errorf("%q is shown as %q, which is %q", s, shown, ToASCII(shown))
		}
	})
}
