package filter

import (
	"net/netip"
	"regexp"
	"strings"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// origin holds the client and envelope of a saved message, as inferred from its header.
type origin struct {
	client netip.Addr
	helo   string
	from   *mail.Address // nil if the header names no sender
	to     []mail.Address

	upstream *upstreamHop // how client received the message, if client is an upstream MX host
}

// Patterns for Received headers. The usual form is "from HELO (NAME [ADDRESS]) by HOST", and Exim writes "from
// [ADDRESS] (helo=HELO) by HOST".
var (
	receivedFrom = regexp.MustCompile(`(?is)^from\s+(\S+)(.*?)\sby\s+([^\s;]+)`)
	bracketedIP  = regexp.MustCompile(`(?i)[\[(](?:IPv6:)?([0-9a-f:.]+)[\])]`)
	heloParam    = regexp.MustCompile(`(?i)\bhelo=([^\s)]+)`)
	receivedFor  = regexp.MustCompile(`(?i)\sfor\s+<([^<>\s]+)>`)
)

// parseOrigin infers the origin of a saved message. The client is taken from this system's Received header, which
// follows the summary header or names this server. If the message did not pass through this system, the topmost
// untrusted client is used.
func (f *Filter) parseOrigin(h mimeparse.Header) (out origin) {
	cfg := f.config.Load()
	belowSummary, isOwnHop := false, false
	for i, field := range h {
		if strings.EqualFold(field.Name, policy.SummaryHeader) {
			belowSummary = true
		}
		if isOwnHop || !strings.EqualFold(field.Name, "Received") {
			continue
		}
		client, helo, by := parseReceived(field.Value)
		isOwnHop = belowSummary || strings.EqualFold(by, f.deps.Hostname)
		if isOwnHop || !out.client.IsValid() && client.IsValid() && !cfg.isTrusted(client) {
			out.client, out.helo = client, helo
		}
		if isOwnHop && f.IsUpstreamMX(client) {
			hop := parseUpstreamHop(h[i+1:])
			out.upstream = &hop
		}
		if m := receivedFor.FindStringSubmatch(field.Value); isOwnHop && m != nil {
			out.addRecipient(m[1])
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
			out.addRecipient(a.Addr)
		}
	}
	return out
}

// maxHeaderRecipients is the maximum number of candidate recipients taken from a header.
const maxHeaderRecipients = 100

func (o *origin) addRecipient(to string) {
	if a, err := mail.ParseAddress(to); err == nil && len(o.to) < maxHeaderRecipients {
		o.to = append(o.to, a)
	}
}

func parseReceived(value string) (client netip.Addr, helo, by string) {
	m := receivedFrom.FindStringSubmatch(value)
	if m == nil {
		return netip.Addr{}, "", ""
	}
	helo, by = m[1], m[3]
	for _, b := range bracketedIP.FindAllStringSubmatch(m[1]+m[2], -1) {
		if a, err := netip.ParseAddr(b[1]); err == nil {
			client = a.Unmap()
			break
		}
	}
	if match := heloParam.FindStringSubmatch(m[2]); match != nil {
		helo = match[1]
	}
	return client, helo, by
}

func addrPort(a netip.Addr) netip.AddrPort { return netip.AddrPortFrom(a, 0) }
