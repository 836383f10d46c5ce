package policy

import (
	"testing"

	"bsmtpd/mail"
)

// The cause shown to a customer must survive a round trip through the summary header, and must not depend on
// sender-chosen file names.
func TestTheCauseOutlivesTheHeader(t *testing.T) {
	for reason, want := range map[string]Cause{
		"spoofed sender: claims to be from jansen.example but was not sent by that domain": CauseSpoofed,
		"DMARC check failed: no signature of it, SPF fails":                                CauseForged,
		"virus Eicar (test)":                                         CauseVirus,
		"internal filter error (proof)":                              CauseUnscanned,
		"there is no room: 13MiB of 20MiB are used":                  CauseOverQuota,
		"block @example.net, by person/marloes: spam since May":      CauseBlocked,
		"virus free.exe is a program for Windows [windows-programs]": CauseFile,
		"the word viagra (4.2), a link to example.net (3.0)":         CauseOther,
	} {
		field := Summary{Verdict: Quarantine, Reason: reason}.Header(Key{Secret: make([]byte, MinSecretBytes)}, MessageIdentity{})
		s, _, _, _ := CutSummary(field)
		if a, b := CauseOf(reason, ""), CauseOf(s.Reason, ""); a != want || b != want {
			t.Errorf("%q: %q, and %q out of the header; want %q", reason, a, b, want)
		}
	}
	for reply, want := range map[string]Cause{
		"552 5.2.2 <info@jansen.example>: mailbox full": CauseOverQuota,
		mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: defaultReply(Reject, "the word viagra (4.2)").Text}.String(): CauseOther,
	} {
		if got := CauseOf("whatever", reply); got != want {
			t.Errorf("%q: %q, want %q", reply, got, want)
		}
	}
}
