package providers

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

func matchReply(t *testing.T, table *Table, host, line string) Action {
	t.Helper()
	code, rest, _ := strings.Cut(line, " ")
	status, text := mail.ParseStatus(rest)
	n := 0
	for _, c := range code {
		n = 10*n + int(c-'0')
	}
	return table.Match(host, mail.Reply{Code: n, Status: status, Text: text})
}

func TestBuiltinRules(t *testing.T) {
	table, err := New(nil)
	if err != nil {
		t.Fatal(err)
	}
	const google, outlook, yahoo = "aspmx.l.google.com", "shop-example.mail.protection.outlook.com.", "mta5.am0.yahoodns.net"
	for _, c := range []struct {
		host, reply string
		want        Action
	}{
		{google, "421 4.7.28 Gmail has detected an unusual rate of mail from your address.", Action{Throttle: true}},
		{google, "450 4.2.1 The user you are trying to contact is receiving mail too quickly.", Action{RetryAfter: time.Hour}},
		{google, "550 5.7.1 Our system has detected that this message does not meet IPv6 sending guidelines.", Action{RetryIPv4: true}},
		{google, "550 5.1.1 The email account that you tried to reach does not exist.", Action{}},
		{outlook, "451 4.7.650 The mail server [192.0.2.1] has been temporarily rate limited.", Action{Throttle: true}},
		{outlook, "550 5.7.1 Unfortunately, messages from [192.0.2.1] weren't sent. (S3150)", Action{SourceBlocked: true}},
		{outlook, "550 5.7.606 Access denied, banned sending IP [192.0.2.1].", Action{SourceBlocked: true}},
		{"mail.example.net", "554 5.7.1 Service unavailable; Client host [192.0.2.1] blocked using zen.spamhaus.org", Action{Blocklisted: true}},
		{"mail.example.net", "554 5.7.1 Service unavailable; Sender address [info@jansen.example] blocked using dbl.spamhaus.org", Action{}},
		{yahoo, "421 4.7.0 [TSS04] Messages from 192.0.2.1 temporarily deferred.", Action{Throttle: true, Pause: 4 * time.Hour}},
		{"mail.example.net", "421 4.7.0 Too many  connections from your host", Action{Throttle: true}},
		{"mail.example.net", "421 4.7.0 come back later", Action{}},
		{"google.com.example.net", "421 4.7.28 unusual rate", Action{}},
		{google, "421 14.7.281 nothing that we know", Action{}},
	} {
		if got := matchReply(t, table, c.host, c.reply); got != c.want {
			t.Errorf("%s: %s\n\tgives %+v, want %+v", c.host, c.reply, got, c.want)
		}
	}
	if got := matchReply(t, table, outlook, "550 5.7.515 Access denied, sending domain does not meet the required authentication level."); !strings.Contains(got.Advice, "DMARC") {
		t.Errorf("%+v", got)
	}
}

func TestAnOperatorsLinesComeFirst(t *testing.T) {
	table, err := New([]string{`receiver isp mail.isp.example`, `isp 4xx "busy" pause 2h`, `google 421 "4.7.0" nothing`, "# a remark"})
	if err != nil {
		t.Fatal(err)
	}
	if got := matchReply(t, table, "mx1.mail.isp.example", "451 We are BUSY"); got.Pause != 2*time.Hour {
		t.Errorf("%+v", got)
	}
	if got := matchReply(t, table, "mx.google.com", "421 4.7.0 try later"); got != (Action{}) {
		t.Errorf("%+v", got)
	}
}

func TestAWrongLineIsNamed(t *testing.T) {
	for line, want := range map[string]string{
		`google 421 slow`:              "a quoted phrase",
		`google 200 "x" slow`:          "invalid reply code",
		`google 421 "x" explode`:       "unknown action",
		`google 421 "x" pause`:         "1m to 24h",
		`google 421 "x" slow down`:     "takes no argument",
		`gogle 421 "x" slow`:           "receiver gogle example.net",
		`receiver google`:              "a receiver name and a domain",
		`receiver google not a domain`: "a receiver name and a domain",
		`google 421 "x" advise`:        "requires the advice text",
	} {
		if _, err := New([]string{line}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", line, err, want)
		}
	}
}

func FuzzLine(f *testing.F) {
	for line := range strings.Lines(builtin) {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		if table, err := New([]string{line}); err == nil {
			table.Match("mx.google.com", mail.Reply{Code: 421, Text: line})
		}
	})
}
