package filter

import (
	"cmp"
	"net/netip"
	"regexp"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// upstreamHop describes how an upstream MX host received a message. The zero value means that this is unknown.
type upstreamHop struct {
	client netip.Addr
	helo   string
	local  bool // the host generated the message, or a local program submitted it
}

// Forms of the start of a Received header (RFC 5321 section 4.4), after unfolding. The client chooses its HELO name
// and ident string, and either can look like an address. Each pattern is therefore anchored, and takes the address
// only from the position that the server fills in.
var (
	// Postfix, Sendmail and OpenSMTPD write "from HELO (NAME [ADDRESS])". Exim writes "from NAME ([ADDRESS]:PORT
	// helo=HELO)", without helo= if the two names are equal.
	hopInComment = regexp.MustCompile(`(?i)^from (\S+) \((?:([^\s()=\[\]]+) )?\[(?:IPv6:)?([0-9a-f:.]+)\](?::\d+)?(?: helo=([^\s)]+))?[ )]`)

	// Exim writes "from [ADDRESS] (port=PORT helo=HELO ident=USER)" for a client without a reverse DNS name. Each
	// parameter is optional.
	hopWithoutName = regexp.MustCompile(`(?i)^from \[(?:IPv6:)?([0-9a-f:.]+)\](?::\d+)? (?:by |\((?:port=\d+ )?(?:helo=([^\s)]+)|ident=|port=\d+\)))`)

	// Exchange writes "from HELO (ADDRESS) by".
	hopWithoutBrackets = regexp.MustCompile(`(?i)^from (\S+) \(([0-9a-f:.]+)\) by `)

	// Postfix accepts a HELO name as long as a command line, and breaks lines of over 998 bytes even inside a word.
	// The client can thus place white space anywhere, so this pattern applies to a header without any. A HELO name
	// never contains a parenthesis.
	hopAfterLongHelo = regexp.MustCompile(`(?i)^[^(]+\([^()\[\]]*\[(?:IPv6:)?([0-9a-f:.]+)\]`)

	// For local mail, Postfix writes "by HOST", Exim "from USER by HOST with local", and Sendmail "(from USER) by".
	hopLocal = regexp.MustCompile(`(?i)^(?:by |from [^\s\[]+ by \S+ with local\b|\(from \S+\) by )`)
)

// maxHopBytes is how much of a Received header is examined. The names in its "from" clause have at most 255 bytes,
// but servers accept a HELO name as long as a command line.
const maxHopBytes = 4 << 10

// parseUpstreamHop reads the topmost Received header of a message as an upstream MX host sent it. Headers below
// that one can be forged, and never supply the client.
func parseUpstreamHop(h mimeparse.Header) upstreamHop {
	received := h.All("Received")
	if len(received) == 0 {
		return upstreamHop{}
	}
	words := strings.Fields(received[0][:min(len(received[0]), maxHopBytes)])
	if len(words) > 1 && len(words[1]) > maxHeloBytes {
		if m := hopAfterLongHelo.FindStringSubmatch(strings.Join(words, "")); m != nil {
			return newUpstreamHop(m[1], "")
		}
		return upstreamHop{}
	}
	value := strings.Join(words, " ")
	if m := hopInComment.FindStringSubmatch(value); m != nil {
		if strings.EqualFold(m[2], "HELO") { // qmail writes "(HELO [LITERAL])"
			return upstreamHop{}
		}
		return newUpstreamHop(m[3], cmp.Or(m[4], m[1]))
	}
	if m := hopWithoutName.FindStringSubmatch(value); m != nil {
		return newUpstreamHop(m[1], m[2])
	}
	if m := hopWithoutBrackets.FindStringSubmatch(value); m != nil {
		return newUpstreamHop(m[2], m[1])
	}
	// A local hop above other hops is external mail that a content filter or an alias has submitted again. It must
	// not pass SPF with the host's address.
	return upstreamHop{local: len(received) == 1 && hopLocal.MatchString(value)}
}

// maxHeloBytes is the maximum length of a domain name (RFC 5321 section 4.5.3.1.2).
const maxHeloBytes = 255

// newUpstreamHop returns the hop of a network client. It drops a HELO name that is unsafe to pass to scanners.
func newUpstreamHop(address, helo string) upstreamHop {
	client, err := netip.ParseAddr(address)
	if err != nil {
		return upstreamHop{}
	}
	if len(helo) > maxHeloBytes || strings.ContainsFunc(helo, func(r rune) bool { return r <= ' ' || r > '~' }) {
		helo = ""
	}
	return upstreamHop{client: client.Unmap(), helo: helo}
}
