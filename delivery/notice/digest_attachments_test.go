package notice

import (
	"context"
	"strings"
	"testing"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/filter/policy"
)

// A digest mentions the release command only if the customer may use it, and lists risky attachments separately
// from spam.
func TestDigestListsAttachmentsAndReleaseRestrictions(t *testing.T) {
	const command, restricted = "bsmtpd quarantine release", "Only your provider can release this message."
	for _, strict := range []bool{false, true} {
		withDigester(t, func(_ context.Context, f *digestFixture) {
			f.providerOnly = strict
			f.quarantine(policy.CategoryFile, "bon.7z › café.exe is a Windows program [windows-programs]", invoice)
			f.quarantine(policy.CategoryVirus, "Eicar", invoice)
			f.quarantine(policy.CategorySpam, "", invoice)
			f.advanceTo("07:10")
			f.wantDigests(1, "in the morning")
			_, text := f.readDigest(0)
			for word, n := range map[string]int{"RISKY ATTACHMENTS (1)": 1, "CAUTION (1)": 1, "SPAM (1)": 1, "Reason: bon.7z › café[.]exe is a Windows program [windows-programs]": 1,
				command: map[bool]int{true: 0, false: 1}[strict], restricted: map[bool]int{true: 0, false: 1}[strict]} {
				if got := strings.Count(text, word); got != n {
					t.Errorf("strict %v: %q appears %d times, want %d:\n%s", strict, word, got, n, text)
				}
			}
		})
	}
}

func TestDigestReasonIsLocalized(t *testing.T) {
	const forged = "spoofed sender: claims to be from jansen.example but was not sent by that domain"
	for _, c := range []struct {
		reason string
		locale mailgen.Locale
		want   string
	}{
		{forged, mailgen.Dutch, "Het bericht lijkt van uw domein te komen, maar is door iemand anders verzonden."},
		{forged, mailgen.English, "The message claims to be from your domain but was sent by someone else."},
		{"bon.exe is a Windows program [windows-programs]", mailgen.Dutch, "bon[.]exe is a Windows program [windows-programs]"},
		{"its words", mailgen.English, "its words"},
		{"its words", mailgen.Dutch, ""},
	} {
		if got := quarantineReason(policy.Summary{Reason: c.reason}, c.locale); got != c.want {
			t.Errorf("%s, %s: %q", c.locale, c.reason, got)
		}
	}
	blocked := policy.Summary{Reason: forged, Cause: policy.CauseBlocked}
	if got := quarantineReason(blocked, mailgen.English); got != "The sender is on your blocklist or ours." {
		t.Errorf("with a stored cause: %q", got)
	}
}
