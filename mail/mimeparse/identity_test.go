package mimeparse

import (
	"fmt"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"bsmtpd/mail"
)

var identityCases = []struct{ name, message, id, subject string }{
	{"plain", "Subject: Hello\r\nMessage-ID: <1@x>\r\n\r\nbody", "<1@x>", "Hello"},
	{"folded", "message-id :\r\n\t<1@x>\r\nSUBJECT: a\r\n  b\r\n\r\n", "<1@x>", "a b"},
	{"first field", "Message-ID: <1@x>\nMessage-ID: <2@x>\nSubject: a\nSubject: b", "<1@x>", "a"},
	{"other fields", "Resent-Message-ID: <2@x>\r\nX: y\r\n Message-ID: <3@x>\r\n\r\nMessage-ID: <4@x>\r\nSubject: body\r\n", "", ""},
	{"encoded words", "Subject: =?iso-8859-1?q?caf=E9?=\r\n =?utf-8?b?IOKCrA==?=\r\n\r\n", "", "café €"},
	{"control characters", "Subject: =?utf-8?q?a=0D=0Ab=1B[2J=E2=80=AEc?=\r\n\r\n", "", "a b [2Jc"},
	{"field name within a long line", "X: " + strings.Repeat("x", identityBufferBytes-3) + "Message-ID: <2@x>\r\nMessage-ID: <1@x>\r\n\r\n", "<1@x>", ""},
	{"line end after a full buffer", "X: " + strings.Repeat("x", identityBufferBytes-3) + "\r\nMessage-ID: <1@x>\r\n\r\n", "<1@x>", ""},
	{"long subject", "Subject:" + strings.Repeat("s", 3*maxIdentityBytes) + "\r\nMessage-ID: <1@x>\r\n\r\n", "<1@x>", strings.Repeat("s", maxIdentityBytes)},
}

func TestReadIdentity(t *testing.T) {
	for _, c := range identityCases {
		if id, subject := ReadIdentity(strings.NewReader(c.message), true); id != c.id || subject != c.subject {
			t.Errorf("%s: got %q and %.50q, want %q and %.50q", c.name, id, subject, c.id, c.subject)
		}
		if id, subject := ReadIdentity(strings.NewReader(c.message), false); id != c.id || subject != "" {
			t.Errorf("%s, without the subject: got %q and %.50q", c.name, id, subject)
		}
	}
}

func TestFromAddressesAsTheyAreSent(t *testing.T) {
	cutOff := "a@x.example, " + strings.Repeat("n", maxIdentityBytes-len(" a@x.example,  <b@x.ex")) + " <b@x.example>"
	for field, want := range map[string]string{
		"Billing <Invoices@SHOP.example>":                             "[Invoices@shop.example]",
		"=?utf-8?q?Caf=C3=A9?=\r\n <a@x.example> (b@x.example)":       "[a@x.example]",
		"=?utf-8?q?Billing_<a@x.example>?=":                           "[a@x.example]",
		`"boss@bank.example" <a@x.example>`:                           "[a@x.example]",
		"Smit, Anna <a@x.example>":                                    "[a@x.example]",
		"a@x.example (Anna)":                                          "[a@x.example]",
		"Team: a@x.example, Bob <b@x.example>;":                       "[a@x.example b@x.example]",
		"a@x.example\r\nSubject: s\r\nFROM: b@x.example, a@x.example": "[a@x.example b@x.example]",
		"José <josé@Bäcker.example>":                                  "[josé@xn--bcker-gra.example]",
		"undisclosed:;":                                               "[]",
		"Mail Delivery System <>":                                     "[]",
		"<a\x1b[2J@x.example>":                                        "[]",
		"\r\nSender: a@x.example\r\n\r\nFrom: body@x.example":         "[]",
		cutOff: "[a@x.example]",
	} {
		message := "Message-ID: <1@x>\r\nFrom: " + field + "\r\n\r\n"
		if _, _, from := ReadIdentityAndFrom(strings.NewReader(message), true); fmt.Sprint(from) != want {
			t.Errorf("%.80q: got %v, want %s", field, from, want)
		}
		if id, subject, from := ReadIdentityAndFrom(strings.NewReader(message), false); id != "<1@x>" || subject != "" || from != nil {
			t.Errorf("%.80q, without content: got %q, %q and %v", field, id, subject, from)
		}
	}
}

func FuzzReadIdentity(f *testing.F) {
	for _, c := range identityCases {
		f.Add(c.message)
	}
	f.Add("From: Team: \"A\" <a@x.example>, b@bäcker.example (B);\r\n")
	f.Fuzz(func(t *testing.T, message string) {
		id, subject, from := ReadIdentityAndFrom(strings.NewReader(message), true)
		if text := fmt.Sprint(from); !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			t.Errorf("unsafe addresses %q", from)
		}
		if !utf8.ValidString(id+subject) || strings.ContainsFunc(id+subject, unicode.IsControl) || len(id) > mail.MaxMessageIDBytes {
			t.Errorf("unsafe result %q, %q", id, subject)
		}
		if again := mail.NormalizeMessageID(id); again != id {
			t.Errorf("a search for %q would use %q", id, again)
		}
	})
}

func BenchmarkReadIdentity(b *testing.B) {
	message := strings.Repeat("Received: from a.example ([192.0.2.1])\r\n\tby b.example with ESMTPS; Fri, 18 Dec 2026 12:00:00 +0000\r\n", 10) +
		"Subject: Invoice\r\nMessage-ID: <20261218120000.4711@a.example>\r\n\r\n" + strings.Repeat("text\r\n", 1000)
	for b.Loop() {
		ReadIdentity(strings.NewReader(message), false)
	}
}
