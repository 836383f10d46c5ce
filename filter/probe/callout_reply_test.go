package probe

import (
	"strconv"
	"strings"
	"testing"

	"bsmtpd/mail"
)

func parseReply(text string) mail.Reply {
	if text == "" {
		return mail.Reply{}
	}
	code, _ := strconv.Atoi(text[:3])
	status, rest := mail.ParseStatus(strings.TrimSpace(text[3:]))
	return mail.Reply{Code: code, Status: status, Text: rest}
}

func TestClassifyReply(t *testing.T) {
	const unknown, denied = "550 5.1.1 User unknown", "554 5.7.1 Client host rejected: Access denied"
	for _, c := range []struct {
		reply, randomReply string
		recentlyAccepted   bool
		want               Outcome
	}{
		{"250 2.1.5 Ok", unknown, false, Exists},
		{"250 2.1.5 Ok", "250 2.1.5 Ok", true, CatchAll},
		{"250 2.1.5 Ok", "450 4.2.0 Greylisted", true, Unavailable},
		{unknown, unknown, true, NoSuchUser},
		{unknown, unknown, false, Inconclusive}, // the server may be rejecting everyone
		{unknown, denied, true, NoSuchUser},
		{denied, denied, false, Blocked},
		{denied, denied, true, Inconclusive},
		{"550 5.7.133 only for members; authentication required", unknown, true, Inconclusive},
		{"552 5.2.2 Mailbox full", unknown, true, Inconclusive},
		{"452 4.5.3 Too many recipients", unknown, true, Unavailable},
		{"450 4.1.1 User unknown, try again", unknown, true, Unavailable},
	} {
		if got := classifyReply(parseReply(c.reply), parseReply(c.randomReply), c.recentlyAccepted); got != c.want {
			t.Errorf("%s (a made-up name: %s; took others: %v) is taken for %s, not %s", c.reply, c.randomReply, c.recentlyAccepted, got, c.want)
		}
	}
}

// An external sender learns what is wrong with the address, but nothing about the customer's network.
func TestInternalNamesAreRedacted(t *testing.T) {
	for text, want := range map[string]string{
		"<piet@jansen.example>: Recipient address rejected: User unknown in local recipient table": "<piet@jansen.example>: Recipient address rejected: User unknown in local recipient table",
		"User unknown at EXCH01.jansen.local":                                                      "User unknown at …",
		"exch01: no such user":                                                                     "… no such user",
		"undeliverable: host mx.inside.example[10.0.0.2]:25 said: User unknown":                    "undeliverable: host … said: User unknown",
		"unknown [10.1.2.3] (10.1.2.3:25) [IPv6:fd00::5]":                                          "unknown …",
		"moved to boss@else.example, see https://intra.example/x?y=1":                              "moved to … see …",
		"No such user.\nAsk postmaster":                                                            "No such user. Ask postmaster",
		"5.1.1 unknown 1.5 times":                                                                  "5.1.1 unknown 1.5 times",
	} {
		if got := RedactReply(mail.Reply{Text: text}, "piet@jansen.example", "exch01.jansen.local"); got != want {
			t.Errorf("%q is passed on as\n%q, not\n%q", text, got, want)
		}
	}
	if got := RedactReply(mail.Reply{Text: strings.Repeat("very ", 1000)}, "a@b"); len(got) > maxPublicTextLen {
		t.Error(len(got))
	}
}

// For any reply, internal addresses and host names are redacted.
func FuzzRedactReply(f *testing.F) {
	f.Add("host mx.inside.example[10.1.2.3] said: no", "a@b")
	f.Fuzz(func(t *testing.T, text, to string) {
		got := RedactReply(mail.Reply{Text: text + " 10.1.2.3 [10.1.2.3]: mx.inside.example"}, mail.Address(to))
		if len(got) > maxPublicTextLen || len(text) < 100 && (strings.HasSuffix(got, "10.1.2.3") || strings.HasSuffix(got, "mx.inside.example")) {
			t.Fatalf("%q", got)
		}
	})
}
