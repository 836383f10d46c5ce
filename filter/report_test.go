package filter_test

import (
	"strings"
	"testing"

	"bsmtpd/spool/history"
)

// withOriginal builds a multipart message of the given subtype that returns original as a part of type partType.
func withOriginal(subtype, partType, original string) string {
	return "From: mail@world.example\r\nSubject: Undelivered mail\r\nContent-Type: multipart/" + subtype + "; boundary=dsn\r\n\r\n" +
		"--dsn\r\n\r\nNo such user.\r\n--dsn\r\nContent-Type: " + partType + "\r\n\r\n" + original + "\r\n--dsn--\r\n"
}

func TestTruncatedOriginalInAReportIsNotDamage(t *testing.T) {
	cutArchive := strings.TrimSuffix(withAttachments("a.zip", nestedZIP(2)[:50]), "--next--\r\n")
	header, _, _ := strings.Cut(cutArchive, "--next\r\n")
	cutPreamble := header + "This is a multi-part mess"
	member, _, _ := strings.Cut(nestedZIP(1), "PK\x07\x08") // the data descriptor follows the compressed data
	cutProgram := strings.TrimSuffix(withAttachments("a.zip", member[:len(member)-4]), "--next--\r\n")
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spam-score=50", "certain-score=60", "unscanned=quarantine")
		want := func(text, reason string) {
			t.Helper()
			fx.sendExpect(externalIP, anna, text, jansen, "250")
			if d := fx.takeOne().decision; (d.Verdict == history.Accept) != (reason == "") || !strings.Contains(d.Reason, reason) {
				t.Errorf("%+v, want reason %q for\n%s", d, reason, text)
			}
		}
		for _, partType := range []string{"message/rfc822", "text/rfc822-headers", "message/partial"} {
			want(withOriginal("report", partType, cutArchive), "")
			want(withOriginal("report", partType, cutPreamble), "")
			want(withOriginal("report", partType, cutProgram), "setup.exe is a Windows program")
		}
		want(strings.Replace(withOriginal("mixed", "message/rfc822", cutArchive), "mail@", "MAILER-DAEMON@", 1), "[unreadable-files]")
		want(withOriginal("mixed", "message/rfc822", cutArchive), "[unreadable-files]")
		want(withOriginal("mixed", "message/rfc822", cutPreamble), "no boundary")
		want(withOriginal("report", "message/partial; id=a; number=1", cutPreamble), "partial message")
		want(strings.Replace(cutArchive, "multipart/mixed", "multipart/report", 1), "[unreadable-files]") // not in an original
		fx.sendExpect(externalIP, "", withOriginal("mixed", "message/rfc822", cutArchive), jansen, "250")
		if d := fx.takeOne().decision; d.Verdict != history.Accept {
			t.Errorf("with a null sender: %+v", d)
		}
	})
}
