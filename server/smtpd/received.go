package smtpd

import (
	"crypto/tls"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/mail"
)

// receivedHeader is what a Received field tells.
type receivedHeader struct {
	helo          string
	client        netip.Addr
	host          string // this server
	esmtp         bool
	authenticated bool // the client has logged in
	utf8          bool
	tls           *tls.ConnectionState
	rcpt          mail.Address // the only recipient; empty: several, whom it must not tell of each other
	received      time.Time
}

// appendTo writes the time stamp line of RFC 5321 section 4.4, in three lines.
// It has no ID, for the ID is not known before the message is committed.
func (h *receivedHeader) appendTo(b []byte) []byte {
	b = append(b, "Received: from "...)
	b = append(b, h.helo...)
	if h.client.IsValid() {
		b = append(b, " (["...)
		if h.client.Is6() {
			b = append(b, "IPv6:"...)
		}
		b = h.client.WithZone("").AppendTo(b)
		b = append(b, "])"...)
	}
	b = append(b, "\r\n\tby "...)
	b = append(b, h.host...)
	b = append(b, " with "...)
	b = append(b, h.protocol()...)
	if h.tls != nil {
		b = append(b, " (version="...)
		b = append(b, strings.ReplaceAll(tls.VersionName(h.tls.Version), " ", "")...)
		b = append(b, " cipher="...)
		b = append(b, tls.CipherSuiteName(h.tls.CipherSuite)...)
		b = append(b, ')')
	}
	if h.rcpt != "" && len(h.rcpt) < maxForBytes {
		b = append(b, "\r\n\tfor <"...)
		b = append(b, h.rcpt...)
		b = append(b, '>')
	}
	b = append(b, ";\r\n\t"...)
	b = h.received.AppendFormat(b, "Mon, 2 Jan 2006 15:04:05 -0700")
	return append(b, "\r\n"...)
}

const maxForBytes = 900 // keeps the line below 998 octets

// protocol is the protocol type of RFC 3848, and of RFC 6531 section 4.3.
func (h *receivedHeader) protocol() string {
	switch {
	case h.authenticated:
		unauth := *h
		unauth.authenticated = false
		return unauth.protocol() + "A"
	case h.utf8 && h.tls != nil:
		return "UTF8SMTPS"
	case h.utf8:
		return "UTF8SMTP"
	case h.tls != nil:
		return "ESMTPS"
	case h.esmtp:
		return "ESMTP"
	}
	return "SMTP"
}

const maxHeloBytes = 255

// sanitizeHelo is a client's name for itself as it can stand in a Received field. RFC 5321
// section 4.1.4 forbids refusing mail because the name is not true, and printers and PCs
// have any, or none.
func sanitizeHelo(s string) string {
	if s == "" {
		return "unknown"
	}
	b := []byte(s[:min(len(s), maxHeloBytes)])
	for i, c := range b {
		if !isHeloChar(c) {
			b[i] = '?'
		}
	}
	return string(b)
}

// isHeloChar reports the characters of host names in a wide sense, and of address literals.
func isHeloChar(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || strings.IndexByte("-._:[]+/", c) >= 0
}
