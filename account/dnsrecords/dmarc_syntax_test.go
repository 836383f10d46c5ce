package dnsrecords

import (
	"strings"
	"testing"

	"bsmtpd/internal/i18n"
	"bsmtpd/mail/msgauth"
)

// dmarcSyntaxCases maps records to the cause and tag of their error.
var dmarcSyntaxCases = map[string]string{
	"v=DMARC1;p=none":                                                        "",
	"v=DMARC1; p=reject; ":                                                   "",
	"V = DMARC1 ;\tP = Reject ; SP=NONE; ADKIM=S;":                           "",
	"v=DMARC1; p=reject; future_2=a b=c; empty=":                             "",
	"v=DMARC1; aspf=r; p=none; np=reject; psd=n; t=y":                        "",
	"v=DMARC1; p=none; pct=0; fo=1 : d:S; rf=afrf; ri=3600":                  "",
	"v=DMARC1; p=none; rua=mailto:a@b.example!10M , MAILTO:c%21@d.example":   "",
	"v=DMARC1; p=none; ruf=mailto:a+b=c@d.example?subject=x!500":             "",
	"v=DMARC1; p=none; rua=https://reports.example/a?b=c,mailto:a@b.example": "",
	"v=DMARC1; rua=mailto:a@b.example":                                       "policy p",

	"v=dmarc1; p=reject":                                     "version v",
	"p=reject; v=DMARC1":                                     "version v",
	"v=DMARC10; p=reject":                                    "version v",
	"v=DMARC1 p=reject":                                      "semicolon v",
	"v=DMARC1; p=reject, sp=none":                            "semicolon p",
	"v=DMARC1; p=reject; pct=100 rua=mailto:a@b.example":     "semicolon pct",
	"v=DMARC1; p=reject; rua=mailto:a@b.example pct=100":     "semicolon rua",
	"v=DMARC1; p=reject;; sp=none":                           "syntax p",
	"v=DMARC1; p=reject; rua:mailto:a@b.example":             "syntax p",
	"v=DMARC1; p=none; rua=mailto:a@b.example; c@d.example":  "syntax rua",
	"v=DMARC1; p=reject; P=none":                             "duplicate p",
	"v=DMARC1; p=reject; v=DMARC1":                           "duplicate v",
	"v=DMARC1":                                               "policy p",
	"v=DMARC1; p=reject; sp=rejekt":                          "policy sp",
	"v=DMARC1; p=reject; rua=a@b.example":                    "address rua",
	"v=DMARC1; p=reject; rua=mailto:a@b.example,c@d.example": "address rua",
	"v=DMARC1; p=reject; rua=mailto: a@b.example":            "address rua",
	"v=DMARC1; p=reject; rua=mailto:mailto:a@b.example":      "address rua",
	"v=DMARC1; p=reject; rua=mailto://a@b.example":           "address rua",
	"v=DMARC1; p=reject; rua=mailto:a@b.examplepct=100":      "address rua",
	"v=DMARC1; p=reject; rua=mailto:b.example":               "address rua",
	"v=DMARC1; p=reject; rua=mailto:a@b.example!big":         "address rua",
	"v=DMARC1; p=reject; ruf=malto:a@b.example":              "address ruf",
	"v=DMARC1; p=reject; ruf=":                               "address ruf",
	"v=DMARC1; p=reject; pct=101":                            "value pct",
	"v=DMARC1; p=reject; adkim=strict":                       "value adkim",
}

func TestDMARCSyntaxErrorsNameTheirCause(t *testing.T) {
	for record, want := range dmarcSyntaxCases {
		fault := checkDMARCSyntax(record)
		if got := strings.TrimSpace(fault.Cause + " " + fault.Tag); got != want {
			t.Errorf("%q: got %q, want %q", record, got, want)
		}
	}
}

// FuzzDMARCSyntax checks that every error has a text in each language. A valid record must be one for the receiver's
// parser too, and the record that is suggested in its place must be valid and have the same policies.
func FuzzDMARCSyntax(f *testing.F) {
	for record := range dmarcSyntaxCases {
		f.Add(record)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if fault := checkDMARCSyntax(text); fault.Cause != "" {
			for _, lang := range []string{"en", "nl"} {
				if !strings.Contains(i18n.DMARCFault(lang, fault.Cause, fault.Tag), fault.Tag+"=") {
					t.Errorf("%q: the %s text for %+v does not name the tag", text, lang, fault)
				}
			}
			return
		}
		parent, ok := msgauth.ParseDMARCRecord(text)
		if !ok {
			t.Fatalf("%q is valid, but receivers ignore it", text)
		}
		suggested := equivalentRecord(parent, parent.SP)
		got, _ := msgauth.ParseDMARCRecord(suggested)
		want := parent
		want.P, want.FailureOptions = parent.SP, "0"
		if fault := checkDMARCSyntax(suggested); fault.Cause != "" || got != want {
			t.Errorf("%q: the suggestion is %q, with the error %+v", text, suggested, fault)
		}
	})
}
