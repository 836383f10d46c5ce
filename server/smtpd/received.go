package smtpd

import (
	"crypto/tls"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/mail"
)

// receivedHeader holds the contents of a Received header.
type receivedHeader struct {
	helo          string
	client        netip.Addr
	host          string // this server
	esmtp         bool
	authenticated bool   // the client has logged in
	role          string // policy.SubmittedComment, policy.UpstreamComment or empty
	utf8          bool
	tlsVersion    uint16 // 0 without TLS
	cipherSuite   uint16
	rcpt          mail.Address // empty if there are several recipients, so as not to disclose them
	received      time.Time
}

// appendTo appends the folded Received header (RFC 5321 section 4.4) to b. It has no "id" clause, because the ID is
// assigned only when the message is committed. idOffset is where in the result the spool then inserts that clause.
func (h *receivedHeader) appendTo(b []byte) (header []byte, idOffset int) {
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
	if h.role != "" {
		b = append(b, ' ')
		b = append(b, h.role...)
	}
	if h.tlsVersion != 0 {
		b = append(b, " (version="...)
		b = append(b, strings.ReplaceAll(tls.VersionName(h.tlsVersion), " ", "")...)
		b = append(b, " cipher="...)
		b = append(b, tls.CipherSuiteName(h.cipherSuite)...)
		b = append(b, ')')
	}
	idOffset = len(b)
	if h.rcpt != "" && len(h.rcpt) < maxForBytes {
		b = append(b, "\r\n\tfor <"...)
		b = append(b, h.rcpt...)
		b = append(b, '>')
	}
	b = append(b, ";\r\n\t"...)
	b = h.received.AppendFormat(b, "Mon, 2 Jan 2006 15:04:05 -0700")
	return append(b, "\r\n"...), idOffset
}

const maxForBytes = 900 // keeps the line below 998 octets

// protocol returns the keyword for the "with" clause (RFC 3848 and RFC 6531 section 4.3).
func (h *receivedHeader) protocol() string {
	switch {
	case h.authenticated:
		unauth := *h
		unauth.authenticated = false
		return unauth.protocol() + "A"
	case h.utf8 && h.tlsVersion != 0:
		return "UTF8SMTPS"
	case h.utf8:
		return "UTF8SMTP"
	case h.tlsVersion != 0:
		return "ESMTPS"
	case h.esmtp:
		return "ESMTP"
	}
	return "SMTP"
}

const maxHeloBytes = 255

// sanitizeHelo makes a HELO name safe for a Received header. Printers and PCs send arbitrary or empty names, and
// RFC 5321 section 4.1.4 forbids rejecting mail because the name is wrong.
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

// isHeloChar reports whether c can occur in a host name, loosely defined, or in an address literal.
func isHeloChar(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || strings.IndexByte("-._:[]+/", c) >= 0
}
