package filter

import (
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/mail/mimeparse"
)

func hopOf(header string) upstreamHop {
	return parseUpstreamHop(mimeparse.Open(strings.NewReader(header+"\r\n\r\n"), mimeparse.Primary).Header)
}

func TestParseUpstreamHop(t *testing.T) {
	const by, forged = "\r\n\tby old.example with ESMTP id 1; Sat, 1 Jan 2000 10:00:00 +0000", "\r\nReceived: from good.example (good.example [198.51.100.1]) by old.example"
	for _, tt := range []struct{ header, want string }{
		// Postfix
		{"from a.example (b.example [192.0.2.1])" + by + forged, "192.0.2.1 a.example"},
		{"from a.example (unknown [IPv6:2001:db8::1])\r\n\t(using TLSv1.3)\r\n\t(Client CN \"x [198.51.100.1]\")" + by, "2001:db8::1 a.example"},
		{"from a.example (unknown [IPv6:::ffff:192.0.2.1])" + by, "192.0.2.1 a.example"},
		{"from [198.51.100.1] (unknown [192.0.2.1])" + by, "192.0.2.1 [198.51.100.1]"},
		{"from by (unknown [192.0.2.1])" + by, "192.0.2.1 by"},
		{"from x??y?[198.51.100.1]? (unknown [192.0.2.1])" + by, "192.0.2.1 x??y?[198.51.100.1]?"},
		{"from " + strings.Repeat("x", 2000) + " (unknown [192.0.2.1])" + by, "192.0.2.1 "},
		{"from [198.51.100.1] (unknown [unknown])" + by, "unknown"},
		{"by old.example (Postfix, from userid 0)\r\n\tid 1; Sat, 1 Jan 2000 10:00:00 +0000", "local"},
		{"by old.example (Postfix, from userid 5001)" + forged, "unknown"},
		// Exim
		{"from b.example ([192.0.2.1])" + by, "192.0.2.1 b.example"},
		{"from b.example ([2001:db8::1]:4711 helo=a.example)" + by, "2001:db8::1 a.example"},
		{"from b.example ([192.0.2.1] helo=[198.51.100.1] ident=x)" + by, "192.0.2.1 [198.51.100.1]"},
		{"from [192.0.2.1] (helo=[198.51.100.1])" + by, "192.0.2.1 [198.51.100.1]"},
		{"from [192.0.2.1] (helo=x [198.51.100.1])" + by, "192.0.2.1 x"},
		{"from [192.0.2.1] (port=4711 helo=a.example)" + by, "192.0.2.1 a.example"},
		{"from [192.0.2.1] (ident=x [198.51.100.1])" + by, "192.0.2.1 "},
		{"from [192.0.2.1] (port=4711)" + by, "192.0.2.1 "},
		{"from [192.0.2.1]" + by, "192.0.2.1 "},
		{"from root by old.example with local (Exim 4.96)", "local"},
		// Sendmail, Exchange and qmail
		{"from a.example (x@b.example [192.0.2.1] (may be forged))" + by, "192.0.2.1 a.example"},
		{"(from root@localhost)" + by, "local"},
		{"FROM a.example (2001:DB8::1)" + by, "2001:db8::1 a.example"},
		{"from unknown (HELO [198.51.100.1]) (192.0.2.1)" + by, "unknown"},
		// damaged
		{"from a.example (b.example [192.0.2.999])" + by + forged, "unknown"},
		{"from a.example" + by + forged, "unknown"},
		{forged, "unknown"},
	} {
		hop, got := hopOf("X-Greylist: from x (y [198.51.100.1])\r\nReceived: "+tt.header), "unknown"
		switch {
		case hop.local:
			got = "local"
		case hop.client.IsValid():
			got = hop.client.String() + " " + hop.helo
		}
		if got != tt.want {
			t.Errorf("%.100q: got %q, want %q", tt.header, got, tt.want)
		}
	}
}

// foldLikePostfix breaks a line as Postfix does at its smtp_line_length_limit, which may be inside a word.
func foldLikePostfix(line string) string {
	const limit = 998
	if len(line) <= limit {
		return line
	}
	return line[:limit] + "\r\n" + foldLikePostfix(" "+line[limit:])
}

// The length of the HELO name decides where Postfix breaks the line. No break may change or hide the client.
func TestLongHeloDoesNotChooseTheClient(t *testing.T) {
	for n := 900; n < 2030; n++ {
		line := "Received: from [198.51.100.1]:" + strings.Repeat("0", n) + "by (a.example [IPv6:2001:db8::1])"
		if hop := hopOf(foldLikePostfix(line) + "\r\n\tby old.example"); hop.client != netip.MustParseAddr("2001:db8::1") {
			t.Errorf("line of %d bytes: the client is %v", len(line), hop.client)
		}
	}
}

// FuzzUpstreamHop checks that neither the HELO name nor the sender's own headers change the client.
func FuzzUpstreamHop(f *testing.F) {
	f.Add("[198.51.100.1]", "Received: from a (b [198.51.100.1]) by old.example")
	f.Add("x) (y [198.51.100.1]", "Received: by old.example")
	f.Fuzz(func(t *testing.T, helo, rest string) {
		hopOf("Received: " + rest)
		word := strings.Map(func(r rune) rune { // as Postfix does
			if r <= ' ' || r > '~' || strings.ContainsRune(`<>()\";@`, r) {
				return '?'
			}
			return r
		}, "x"[min(len(helo), 1):]+helo[:min(len(helo), 2000)])
		for _, clause := range []string{word + " (unknown [192.0.2.1])", "[192.0.2.1] (helo=" + word + ")", "b.example ([192.0.2.1] helo=" + word + ")"} {
			if hop := hopOf("Received: from " + clause + "\r\n\tby old.example\r\nSubject: x\r\n" + rest); hop.client != netip.MustParseAddr("192.0.2.1") {
				t.Errorf("%q: %+v", clause, hop)
			}
		}
	})
}
