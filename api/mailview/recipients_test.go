package mailview

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// pastedLists maps an address list to its entries: "name<address>", "address", or "?piece" if it is not understood.
var pastedLists = map[string]string{
	"":                                   "",
	" a@x.nl b@x.nl\tc@x.nl\r\nd@x.nl;;": "a@x.nl|b@x.nl|c@x.nl|d@x.nl",
	"a@x.nl\u00a0\u200bb@x.nl\u200d\u202c，\ufeffc@X.nl.": "a@x.nl|b@x.nl|c@x.nl",

	"Bakker, Anna <a@x.nl>; de Vries, Jan Willem <b@x.nl>": "Bakker, Anna<a@x.nl>|de Vries, Jan Willem<b@x.nl>",
	"Bakker, A. (Sales) <a@x.nl>, Smit, Bob <b@x.nl>":      "Bakker, A. (Sales)<a@x.nl>|Smit, Bob<b@x.nl>",
	"Van Dijk, Jan Willem <jw.dijk@x.nl>":                  "Van Dijk, Jan Willem<jw.dijk@x.nl>",
	"a@x.nl Bob O'Neil <o'neil@x.nl> Cor\r\n <c@x.nl>":     "a@x.nl|Bob O'Neil<o'neil@x.nl>|Cor<c@x.nl>",
	"Anna Bakker\ta@x.nl\nSmit, Bob\tb@x.nl":               "Anna Bakker<a@x.nl>|Smit, Bob<b@x.nl>",
	`"Smit; \"B\"" <b@x.nl>, “Bakker, A” <a@x.nl>`:         `Smit; "B"<b@x.nl>|Bakker, A<a@x.nl>`,
	"=?utf-8?q?=C3=84nne?= <a@bäcker.nl>":                  "Änne<a@xn--bcker-gra.nl>",
	"a@x.nl (Anna), Bob (b@x.nl)":                          "Anna<a@x.nl>|Bob<b@x.nl>",
	"A@x.nl <a@x.nl>; 'b@x.nl' <b@x.nl>":                   "a@x.nl|b@x.nl",
	`"a@x.nl" <b@x.nl>`:                                    "a@x.nl<b@x.nl>",
	`'a@x.nl'; "b@x.nl" ‘c@x.nl’ "d@x.nl, Eva <e@x.nl>"`:   "a@x.nl|b@x.nl|c@x.nl|d@x.nl|Eva<e@x.nl>",
	`"a b"@x.nl, <"c"@x.nl>, d@[IPv6:::1]`:                 `"a b"@x.nl|c@x.nl|d@[ipv6:::1]`,
	"To: a@x.nl; Team: b@x.nl, c@x.nl;":                    "a@x.nl|b@x.nl|c@x.nl",
	"MAILTO:a%2Bb@x.nl?subject=Hi mailto:c@x.nl,d@x.nl":    "a+b@x.nl|c@x.nl|d@x.nl",
	"Anna [mailto:a@x.nl]; b@x.nl<mailto:b@x.nl>":          "Anna<a@x.nl>|b@x.nl",
	"Anna <a@x.nl<mailto:a@x.nl>>":                         "Anna<a@x.nl>",

	"a@x.nl piet":                        "a@x.nl|?piet",
	"a@x.nl anna bakker@x.nl b@x.nl":     "a@x.nl|?anna bakker@x.nl|b@x.nl",
	"Anna, b@x.nl":                       "?Anna|b@x.nl",
	"piet, Bob <b@x.nl>":                 "?piet|Bob<b@x.nl>",
	"Piet; Bob <b@x.nl>":                 "?Piet|Bob<b@x.nl>",
	"Piet.x.nl, Bob <b@x.nl>":            "?Piet.x.nl|Bob<b@x.nl>",
	"Piet Jansen, Bob Smit <b@x.nl>":     "?Piet Jansen|Bob Smit<b@x.nl>",
	"a@x.nl <b@x.nl>":                    "?a@x.nl <b@x.nl>",
	"a@x.nl (b@x.nl)":                    "?a@x.nl (b@x.nl)",
	"a@x.nl via List <b@x.nl>":           "?a@x.nl via|List<b@x.nl>",
	"<a@x.nl<mailto:b@x.nl>>":            "?<a@x.nl<mailto:b@x.nl>>",
	"mailto:a@x.nl?cc=b@x.nl":            "?mailto:a@x.nl?cc=b@x.nl",
	"a@x.nl Bcc: b@x.nl":                 "a@x.nl|?Bcc:|b@x.nl",
	"Piet: ; b@x.nl":                     "?Piet:|b@x.nl",
	"a@x.nlb@x.nl, •c@x.nl, 'd@x.nl, e@": "?a@x.nlb@x.nl|?•c@x.nl|?'d@x.nl|?e@",
	"Anna <a@x.nl, b@x.nl":               "?Anna <a@x.nl, b@x.nl",
	"Anna (a@x.nl) Bob <b@x.nl>":         "Anna<a@x.nl>|Bob<b@x.nl>",
}

func TestPastedRecipients(t *testing.T) {
	for input, want := range pastedLists {
		var got []string
		for _, e := range parseList(input, true) {
			switch {
			case e.address == "":
				got = append(got, "?"+e.text)
			case e.name == "":
				got = append(got, string(e.address))
			default:
				got = append(got, e.name+"<"+string(e.address)+">")
			}
		}
		if got := strings.Join(got, "|"); got != want {
			t.Errorf("%q:\n got %s\nwant %s", input, got, want)
		}
	}
}

// FuzzRecipients checks that any list can be saved, and that a list that is understood keeps its recipients when the
// draft is reopened.
func FuzzRecipients(f *testing.F) {
	for input := range pastedLists {
		f.Add(input)
	}
	f.Fuzz(func(t *testing.T, input string) {
		d := wire.DraftMessage{From: "kees@jansen.example", To: input[:min(len(input), maxListBytes)]}
		saved, err := ComposeDraft(&d, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		reopened := reopen(t, readComposed(t, saved.OpenCopy))
		before, err := Compose(&d, time.Now())
		if err != nil {
			if mail.KindOf(err) != mail.Invalid || !strings.HasPrefix(err.Error(), "to: ") {
				t.Fatal(err)
			}
			return
		}
		if after, err := Compose(&reopened, time.Now()); err != nil || !slices.Equal(before.To, after.To) {
			t.Fatalf("%q for %q became %q: %v", input, before.To, reopened.To, err)
		}
	})
}
