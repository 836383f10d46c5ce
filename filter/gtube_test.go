package filter_test

import (
	"encoding/base64"
	"strings"
	"testing"

	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/spool/history"
)

const gtube = "XJS*C4JDBQADN1.NSBN3*2IDNEN*" + "GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X\r\n"

func TestGTUBEIsSpamWithoutAScanner(t *testing.T) {
	const from = "From: anna@world.example\r\nSubject: test\r\n"
	utf16 := "Content-Type: text/plain; charset=utf-16le\r\nContent-Transfer-Encoding: base64\r\n\r\n" +
		base64.StdEncoding.EncodeToString([]byte(strings.Join(strings.Split(gtube, ""), "\x00")+"\x00")) + "\r\n"
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spam-score=50", "certain-score=60", "certain-spam=quarantine")
		want := func(name, text string, verdict history.Verdict) {
			t.Helper()
			fx.sendExpect(externalIP, anna, text, jansen, "250")
			if d := fx.takeOne().decision; d.Verdict != verdict || strings.Contains(d.Reason, "GTUBE") != (verdict != history.Accept) {
				t.Errorf("%s: %+v", name, d)
			}
		}
		for name, text := range map[string]string{
			"plain":             "\r\n" + gtube,
			"quoted-printable":  "Content-Transfer-Encoding: quoted-printable\r\n\r\n=58" + gtube[1:30] + "=\r\n" + gtube[30:],
			"HTML":              "Content-Type: text/html\r\n\r\n<p>" + strings.ReplaceAll(gtube, "*", "&#42;"),
			"UTF-16":            utf16,
			"UTF-16 attachment": "Content-Disposition: attachment\r\n" + utf16,
			"after long text":   "\r\n" + strings.Repeat("ten boxes, please\r\n", 10_000) + gtube,
		} {
			want(name, from+text, history.Quarantine)
		}
		want("forwarded", withOriginal("mixed", "message/rfc822", from+"\r\n"+gtube), history.Quarantine)
		want("bounced", withOriginal("report", "message/rfc822", from+"\r\n"+gtube), history.Accept)
		want("incomplete", from+"\r\n"+gtube[1:], history.Accept)
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "world.example", Allow: true})
		want("allowlisted", fx.signDKIM("world.example", sampleMessage+gtube), history.Accept)

		if got := fx.scanOutbound(sampleMessage + gtube); got.Verdict != policy.Reject || !strings.Contains(got.Reason, "GTUBE") {
			t.Errorf("outbound: %+v", got)
		}
	})
}
