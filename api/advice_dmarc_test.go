package api

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/mail"
)

// fixedDMARC is a DNS monitor that has one DMARC result for all domains.
type fixedDMARC struct {
	fakeDNSWatch
	result dnsrecords.DMARC
}

func (f fixedDMARC) CheckDMARC(context.Context, mail.Domain) (dnsrecords.DMARC, error) {
	return f.result, nil
}

func TestEveryDMARCVerdictIsOnlyAdvice(t *testing.T) {
	fx := newAdviceFixture(t)
	fx.addDNSFinding("jansen", "jansen.example", findings.NoMX)
	const name = "_dmarc.jansen.example"
	for verdict, want := range map[dnsrecords.DMARCVerdict][2]string{
		dnsrecords.DMARCPublished: {"already applies to jansen.example", "jansen.example geldt al"},
		dnsrecords.DMARCMissing:   {name + `. IN TXT "v=DMARC1; p=none"`, "jansen.example geldt geen"},
		dnsrecords.DMARCMultiple:  {"several DMARC records at " + name, name + " staan meerdere"},
		dnsrecords.DMARCInvalid:   {name + " is invalid: it has more than one p=", name + " is ongeldig: de tag p= komt"},
		dnsrecords.DMARCPartial:   {"do not read the one at _dmarc.example", name + `. IN TXT "v=DMARC1; p=reject"`},
		dnsrecords.DMARCDangling:  {name + " is an alias", name + " is een alias"},
		dnsrecords.DMARCUnknown:   {"not checked jansen.example", "jansen.example niet gecontroleerd"},
	} {
		result := dnsrecords.DMARC{Verdict: verdict, Name: name}
		switch verdict {
		case dnsrecords.DMARCPublished:
			result.Policy = "reject"
		case dnsrecords.DMARCMissing:
			result.Suggested = "v=DMARC1; p=none"
		case dnsrecords.DMARCPartial:
			result.Parent, result.Suggested = "_dmarc.example", "v=DMARC1; p=reject"
		case dnsrecords.DMARCInvalid:
			result.Fault = dnsrecords.DMARCFault{Cause: "duplicate", Tag: "p"}
		}
		fx.setDeps(func(d *Deps) { d.DNSWatch = fixedDMARC{fakeDNSWatch{fx}, result} })
		for i, locale := range []string{"en", "nl"} {
			guide, err := fx.admin.SetupGuide(fx.ctx(), "jansen", locale, true)
			noError(t, err)
			text := fmt.Sprint(guide)
			if !strings.Contains(text, want[i]) || strings.Contains(text, "p=none") != (verdict == dnsrecords.DMARCMissing) {
				t.Errorf("%s: wrong advice, want %q in %s", verdict, want[i], text)
			}
			if strings.Contains(text, "{dns _dmarc") {
				t.Errorf("%s: the record is listed as a required one", verdict)
			}
		}
		if guide, err := fx.admin.SetupGuide(fx.ctx(), "jansen", "en", false); !strings.Contains(fmt.Sprint(guide), "not checked jansen.example") {
			t.Errorf("%s: without lookups: %v, %v", verdict, guide, err)
		}
		status, err := fx.admin.DNSDomain(fx.ctx(), "jansen.example", true)
		noError(t, err)
		if status.DMARC.Verdict != string(verdict) || len(status.Live) != 1 || len(status.Faults) != 1 {
			t.Errorf("%s: %+v, with %+v", verdict, status, status.DMARC)
		}
	}
}
