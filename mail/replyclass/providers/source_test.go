package providers

import (
	"slices"
	"testing"
)

const (
	googleMX    = "aspmx.l.google.com"
	microsoftMX = "shop-example.mail.protection.outlook.com"
	yahooMX     = "mta5.am0.yahoodns.net"
	appleMX     = "mx01.mail.icloud.com"
)

type sample struct{ host, reply string }

// sourceBlocks are replies by which a receiver blocks the source IP for all its recipients.
var sourceBlocks = []sample{
	{googleMX, "550 5.7.28 [192.0.2.1  1] Unusual rate of\nunsolicited mail originating from your IP address."},
	{googleMX, "550 5.7.1 [192.0.2.1  1] Unusual rate of unsolicited mail originating from\nyour IP address."},
	{googleMX, "550 5.7.1 [192.0.2.1 18] Suspicious due to the very low reputation of the sending IP address."},
	{googleMX, "550 5.7.1 [192.0.2.1] The IP is not authorized to send email directly to our servers."},
	{googleMX, "550 5.7.25 [192.0.2.1] No PTR record."},
	{googleMX, "421 4.7.23 [192.0.2.1] No PTR record."},
	{microsoftMX, "550 5.7.511 Access denied, banned sender[192.0.2.1]."},
	{microsoftMX, "550 5.7.649 Access denied, banned sending IP [192.0.2.1]."},
	{microsoftMX, "550 5.7.708 Service unavailable. Access denied, traffic not accepted from this IP."},
	{microsoftMX, "550 5.7.1 Unfortunately, messages from [192.0.2.1] weren't sent. (S3140)"},
	{microsoftMX, "550 SC-001 (SNT004) Unfortunately, messages from 192.0.2.1 weren't sent."},
	{microsoftMX, "550 5.7.1 Service unavailable, Client host [192.0.2.1] blocked using Spamhaus."},
	{microsoftMX, "550 5.7.25 Access denied, the sending IPv6 address [2001:db8::1] must have a reverse DNS record"},
	{yahooMX, "553 5.7.2 [TSS09] All messages from 192.0.2.1 will be permanently deferred"},
	{yahooMX, "553 5.7.2 [TSS11] All messages from 192.0.2.1 will be permanently deferred"},
	{yahooMX, "553 5.7.1 [BL21] Connections will not be accepted from 192.0.2.1"},
	{appleMX, "550 5.7.1 Mail from IP 192.0.2.1 was rejected due to listing in Spamhaus SBL."},
	{appleMX, "550 5.7.0 Blocked - see https://support.proofpoint.com/dnsbl-lookup.cgi?ip=192.0.2.1"},
	{"mx00.emig.gmx.net", "554 gmx.net (mxgmx104) Nemesis ESMTP Service not available\nIP address is block listed."},
	{"mx00.t-online.de", "554 IP=192.0.2.1 - A problem occurred."},
}

func builtinTable(t *testing.T) *Table {
	t.Helper()
	table, err := New(nil)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func TestSourceBlocksDoNotCountAsSpam(t *testing.T) {
	table := builtinTable(t)
	for _, c := range sourceBlocks {
		if r := matchReply(t, table, c.host, c.reply); !r.SourceBlocked || r.Spam {
			t.Errorf("%s: %q gives %+v", c.host, c.reply, r)
		}
	}
}

func TestARewordedBlockIsStillRetried(t *testing.T) {
	if r := matchReply(t, builtinTable(t), microsoftMX, "550 5.7.1 Your network is on our block list (S3150)."); r != (Action{Blocklisted: true}) {
		t.Errorf("got %+v", r)
	}
}

func TestRecipientAndContentRejectionsStayPermanent(t *testing.T) {
	table := builtinTable(t)
	for _, c := range []sample{
		{googleMX, "550 5.2.1 The email account is disabled."},
		{googleMX, "550 5.7.1 [192.0.2.1 12] This message is likely unsolicited mail."},
		{googleMX, "550 5.7.1 [192.0.2.1 19] Suspicious due to the very low reputation of the sending domain."},
		{googleMX, "550 5.7.28 Unusual rate of unsolicited mail originating from your DKIM domain."},
		{googleMX, "552 5.7.0 The content presents a potential security issue."},
		{microsoftMX, "550 5.4.1 Recipient address rejected: Access denied."},
		{microsoftMX, "550 5.7.502 Access denied, banned sender"},
		{microsoftMX, "550 5.7.507 Access denied, rejected by recipient"},
		{microsoftMX, "550 5.7.1 Service unavailable, MailFrom domain is listed in Spamhaus."},
		{yahooMX, "554 Message not allowed - [PH01] Email not accepted for policy reasons."},
		{yahooMX, "552 1 Requested mail action aborted, mailbox not found"},
		{appleMX, "554 5.7.1 [CS01] Message rejected due to local policy."},
		{appleMX, "550 5.7.1 Rejected due to having a domain present in the Spamhaus DBL"},
		{"mx00.emig.gmx.net", "550 Requested action not taken: mailbox unavailable"},
	} {
		if r := matchReply(t, table, c.host, c.reply); r.SourceBlocked || r.Blocklisted || r.RetryIPv4 {
			t.Errorf("%s: %q gives %+v", c.host, c.reply, r)
		}
	}
}

// A third party controls its own server, the addresses that a receiver echoes, and the settings of
// its own domain at a receiver.
func TestThirdPartiesCannotSuspendTheSourceIP(t *testing.T) {
	table := builtinTable(t)
	cases := []sample{
		{googleMX, "550 5.7.1 Mail originating from your IP address is blocked - gcdp x1 - gsmtp"},
		{googleMX, "550 5.7.26 Unauthenticated email from 5.7.25.example is not accepted"},
		{microsoftMX, "550 5.7.513 Service unavailable, Client host [192.0.2.1] blocked by s3150.example using Customer Block list"},
	}
	for _, c := range sourceBlocks {
		code, text := c.reply[:4], c.reply[4:]
		cases = append(cases, sample{"mx.world.example", c.reply}, sample{c.host + ".world.example", c.reply},
			sample{c.host, code + `5.1.3 <"` + text + `"@world.example>: invalid address`})
	}
	for _, c := range cases {
		if matchReply(t, table, c.host, c.reply).SourceBlocked {
			t.Errorf("%s: %q suspends the source IP", c.host, c.reply)
		}
	}
	for _, r := range table.rules {
		var action Action
		if r.apply != nil {
			r.apply(&action)
		}
		if action.SourceBlocked && (r.receiver == AnyReceiver || !slices.ContainsFunc(r.phrases, func(p phrase) bool { return p.anchored })) {
			t.Errorf("a source rule needs a receiver and a ^ phrase: %s %v", r.receiver, r.phrases)
		}
	}
}

func TestPhrases(t *testing.T) {
	table, err := New([]string{`* 5xx "^5.7.1" "full" advise Say "hello".`, `* 5xx "^go away" slow`})
	if err != nil {
		t.Fatal(err)
	}
	for reply, want := range map[string]Action{
		"550 5.7.1 too full":   {Advice: `Say "hello".`},
		"550 5.7.1 empty":      {},
		"550 5.7.10 too full":  {},
		"550 5.0.0 5.7.1 full": {},
		"550 Go away":          {Throttle: true},
		"550 5.7.999 go away":  {Throttle: true},
		"550 please go away":   {},
	} {
		if got := matchReply(t, table, "mx.world.example", reply); got != want {
			t.Errorf("%q gives %+v, want %+v", reply, got, want)
		}
	}
	for _, line := range []string{`* 5xx "^" slow`, `* 5xx "a" "b slow`, `* 5xx "a" "" slow`} {
		if _, err := New([]string{line}); err == nil {
			t.Errorf("%s was accepted", line)
		}
	}
}
