package lists

import (
	"strings"
	"testing"

	"bsmtpd/mail"
)

func TestParsePattern(t *testing.T) {
	for input, want := range map[string]string{
		"Spammer@Example.net":                             "spammer@example.net",
		" <spammer@example.net> ":                         "spammer@example.net",
		"prvs=012345abcd=spammer@example.net":             "spammer@example.net", // copied from a log
		"SRS0=ab1c=XY=example.net=anna@forwarder.example": "anna@example.net",
		`"John Doe"@example.net`:                          `"john doe"@example.net`,
		"example.net":                                     "example.net",
		"@Example.NET.":                                   "example.net",
		"*@example.net":                                   "example.net",
		"*.example.net":                                   "example.net",
		".example.net":                                    "example.net",
		"top":                                             "top",
		"192.0.2.1":                                       "192.0.2.1",
		"[192.0.2.1]":                                     "192.0.2.1",
		"192.0.2.1/32":                                    "192.0.2.1",
		"192.0.2.17/24":                                   "192.0.2.0/24",
		"::ffff:192.0.2.1":                                "192.0.2.1",
		"::ffff:192.0.2.0/120":                            "192.0.2.0/24",
		"[IPv6:2001:DB8::1]":                              "2001:db8::1",
		"2001:db8:1::/32":                                 "2001:db8::/32",

		"":                      "! specify an email address",
		"<>":                    "! all bounces use it",
		"192.0.2":               "! write a network as 192.0.2.0/24",
		"192.0.2.":              "! write a network as 192.0.2.0/24",
		"192.0.2.1/33":          "! is not a network",
		"0.0.0.0/0":             "! whole internet",
		"::/0":                  "! whole internet",
		"0.0.0.0":               "! not a valid client IP address",
		"fe80::1%eth0":          "! not a valid client IP address",
		"a b@example.net":       "! invalid character ' '",
		"news*@example.net":     "! wildcards in the local part are not supported",
		"münchen.example":       "! in their ASCII form",
		"anna@münchen.example":  "! in their ASCII form",
		"exa mple.net":          "! not an email address, domain",
		"https://example.net/a": "! is not a network",
		"spammer@":              "! the domain is empty",
		"@":                     "! the domain is empty",
		"example.net\x00":       "! not an email address, domain",
	} {
		got, err := ParsePattern(input)
		if text, bad := strings.CutPrefix(want, "! "); bad {
			if err == nil || !strings.Contains(err.Error(), text) {
				t.Errorf("%q: %q, %v; want an error with %q", input, got, err, text)
			}
			continue
		}
		if string(got) != want || err != nil {
			t.Errorf("%q: %q, %v; want %q", input, got, err, want)
		}
	}
}

func TestBreadthWarning(t *testing.T) {
	for pattern, wide := range map[Pattern]bool{"top": true, "example.net": false, "a@b": false, "10.0.0.0/8": true, "192.0.0.0/16": false,
		"2001::/16": true, "2001:db8::/32": false, "192.0.2.1": false, "2001:db8::1": false} {
		if got := pattern.BreadthWarning(); (got != "") != wide {
			t.Errorf("%s: %q", pattern, got)
		}
	}
}

func TestBATVAndSRSAreDecoded(t *testing.T) {
	for sender, want := range map[mail.Address]string{
		"Anna@example.net":                                             "anna@example.net",
		"prvs=3478b2ae0=anna@example.net":                              "anna@example.net",
		"PRVS=3478B2AE0=Anna=Work@example.net":                         "anna=work@example.net",
		"msprvs1=17500abc=anna@example.net":                            "anna@example.net",
		"btv1==034567==anna@example.net":                               "anna@example.net",
		"prvs=anna@example.net":                                        "prvs=anna@example.net",
		"prvs==anna@example.net":                                       "prvs==anna@example.net",
		"SRS0=HHH=TT=example.net=anna@fwd.example":                     "anna@example.net srs0=hhh=tt=example.net=anna@fwd.example",
		"SRS0+HHH=TT=example.net=prvs=12ab=anna@fwd.example":           "anna@example.net srs0+hhh=tt=example.net=prvs=12ab=anna@fwd.example",
		"SRS1=GGG=fwd.example==HHH=TT=example.net=anna@second.example": "anna@example.net srs1=ggg=fwd.example==hhh=tt=example.net=anna@second.example",
		"SRS0=HHH=TT=example.net@fwd.example":                          "srs0=hhh=tt=example.net@fwd.example",
		"SRS0@fwd.example":                                             "srs0@fwd.example",
		"SRS1=G=H=@fwd.example":                                        "srs1=g=h=@fwd.example",
	} {
		var got []string
		for _, a := range senderVariants(sender) {
			got = append(got, string(a))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s is read as %q; want %q", sender, got, want)
		}
	}
}

// For any sender address, decoding terminates and yields at least one candidate pattern.
func FuzzSenderVariants(f *testing.F) {
	f.Add("SRS1=GGG=fwd.example==HHH=TT=example.net=anna@second.example")
	f.Add("prvs=3478b2ae0=anna@example.net")
	f.Add("srs0=@")
	f.Fuzz(func(t *testing.T, s string) {
		a, err := mail.ParseAddress(s)
		if err != nil {
			return
		}
		names := 0
		for _, r := range senderVariants(a) {
			for range candidatePatterns(r) {
				names++
			}
		}
		if names == 0 || names > 2*(maxLabels+1) {
			t.Errorf("%q has %d names", s, names)
		}
	})
}

// A canonical pattern parses to itself, so an exported list can be imported.
func FuzzParsePattern(f *testing.F) {
	for _, s := range []string{"192.0.2.0/24", "[IPv6:2001:db8::1]", "@example.net", "prvs=1=prvs=2=a@b", "*.x"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		p, err := ParsePattern(s)
		if err != nil {
			return
		}
		if reparsed, err := ParsePattern(string(p)); reparsed != p || err != nil {
			t.Errorf("%q became %q, and that %q, %v", s, p, reparsed, err)
		}
		if _, ok := p.Network(); !ok && strings.Contains(string(p), "@") && !p.Matches(mail.Address(p)) {
			t.Errorf("%q does not match itself", p)
		}
	})
}
