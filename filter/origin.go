package filter

import (
	"net/netip"
	"regexp"
	"strings"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// origin is what a saved message says of how it came.
type origin struct {
	client netip.Addr
	helo   string
	from   *mail.Address // nil: it does not say
	to     []mail.Address
}

// How servers write Received: "from HELO (NAME [ADDRESS]) by HOST", and Exim
// "from [ADDRESS] (helo=HELO) by HOST".
var (
	receivedFrom = regexp.MustCompile(`(?is)^from\s+(\S+)(.*?)\sby\s+([^\s;]+)`)
	inBrackets   = regexp.MustCompile(`(?i)[\[(](?:IPv6:)?([0-9a-f:.]+)[\])]`)
	helloInside  = regexp.MustCompile(`(?i)\bhelo=([^\s)]+)`)
	receivedFor  = regexp.MustCompile(`(?i)\sfor\s+<([^<>\s]+)>`)
)

// origin reads the header of a message that somebody has saved. Its client is who brought it to
// this system: that stands below the summary field or in the Received field of this server. Of a
// message that did not come through here it is the topmost client that is not one of our own.
func (f *Filter) origin(h mimeparse.Header) (out origin) {
	set := f.set.Load()
	below, certain := false, false
	for _, field := range h {
		if strings.EqualFold(field.Name, policy.SummaryField) {
			below = true
		}
		if certain || !strings.EqualFold(field.Name, "Received") {
			continue
		}
		client, helo, by := readReceived(field.Value)
		certain = below || strings.EqualFold(by, f.deps.Hostname)
		if certain || !out.client.IsValid() && client.IsValid() && !set.trusts(client) {
			out.client, out.helo = client, helo
		}
		if m := receivedFor.FindStringSubmatch(field.Value); certain && m != nil {
			out.add(m[1])
		}
	}
	if path := strings.TrimSpace(h.Get("Return-Path")); path != "" {
		if from, err := mail.ParseAddress(strings.Trim(path, "<>")); err == nil || path == "<>" {
			out.from = &from
		}
	}
	if from := h.Addresses("From"); out.from == nil && len(from) > 0 {
		if a, err := mail.ParseAddress(from[0].Addr); err == nil {
			out.from = &a
		}
	}
	for _, name := range []string{"Delivered-To", "X-Original-To", "Envelope-To", "To", "Cc"} {
		for _, a := range h.Addresses(name) {
			out.add(a.Addr)
		}
	}
	return out
}

// maxGuesses bounds how many recipients are looked up.
const maxGuesses = 100

func (o *origin) add(to string) {
	if a, err := mail.ParseAddress(to); err == nil && len(o.to) < maxGuesses {
		o.to = append(o.to, a)
	}
}

func readReceived(value string) (client netip.Addr, helo, by string) {
	m := receivedFrom.FindStringSubmatch(value)
	if m == nil {
		return netip.Addr{}, "", ""
	}
	helo, by = m[1], m[3]
	for _, b := range inBrackets.FindAllStringSubmatch(m[1]+m[2], -1) {
		if a, err := netip.ParseAddr(b[1]); err == nil {
			client = a.Unmap()
			break
		}
	}
	if said := helloInside.FindStringSubmatch(m[2]); said != nil {
		helo = said[1]
	}
	return client, helo, by
}

func addrPort(a netip.Addr) netip.AddrPort { return netip.AddrPortFrom(a, 0) }
