package diagnose

import (
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/api/finding"
	"bsmtpd/mail"
)

func TestDeferralByAnAbuseCaseIsExplained(t *testing.T) {
	const caseText = "account jansen cannot send from this address while case 1 is open"
	for _, c := range []struct {
		text  string
		cause relay.RejectionCause
		want  bool
	}{
		{caseText, relay.RejectedUnrecorded, true},
		{"reworded", relay.RejectedOpenCase, true},
		{caseText, relay.RejectedOther, false},
	} {
		r := relay.RejectionCount{Reply: mail.Reply{Code: 450, Status: mail.Status{4, 7, 1}, Text: c.text}, StoredCause: c.cause}
		check := finding.Renderer{Locale: "nl"}.Check(finding.New(classifyRejection(&r, true, false)))
		if strings.Contains(check.Do, "als het dossier is gesloten") != c.want {
			t.Errorf("%+v: customer text %+v", c, check)
		}
	}
}
