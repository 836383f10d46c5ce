package queues

import (
	"net/netip"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/listing"
)

// ClientAddr returns the IP address of the SMTP client that sent a message, or the zero address if there is none,
// as for a locally generated notice. It uses the history. If the history is disabled or has expired, it calls
// loadMessage and parses the first Received header, which this server added. Corrupt data yields the zero address
// here and is reported when the message is read.
func (s *Search) ClientAddr(id mail.ID, loadMessage func() (*spool.Message, error)) (zero netip.Addr, err error) {
	addr, err := s.Node.History().ClientAddr(id)
	if addr.IsValid() || err != nil && mail.KindOf(err) != mail.Broken {
		return addr.Unmap(), err
	}
	m, err := loadMessage()
	if err != nil && mail.KindOf(err) != mail.Broken {
		return zero, err
	}
	if err != nil || m == nil {
		return zero, nil
	}
	header := mimeparse.Open(strings.NewReader(m.PrependHeaders), mimeparse.Primary).Header
	if header.Get("Received") == "" { // it is prepended only if it has the queue ID
		if header, err = listing.Header(s.Node.Spool(), m, "Received"); body.IsRemoteError(err) {
			return zero, err
		}
	}
	return parseReceivedAddr(header.Get("Received")), nil
}

// parseReceivedAddr returns the client address in a Received header of the form that smtpd writes: "from NAME
// ([192.0.2.1]) by ...".
func parseReceivedAddr(received string) (zero netip.Addr) {
	if !strings.HasPrefix(strings.TrimSpace(received), "from ") {
		return zero
	}
	_, rest, ok := strings.Cut(received, " ([")
	literal, _, closed := strings.Cut(rest, "])")
	if !ok || !closed {
		return zero
	}
	ip, err := netip.ParseAddr(strings.TrimPrefix(literal, "IPv6:"))
	if err != nil {
		return zero
	}
	return ip.Unmap()
}

// matchesClient reports whether a message came from the matcher's client network, if it has one. This needs an
// extra lookup, so callers test the other conditions first.
func (s *Search) matchesClient(m *Matcher, msg *spool.Message, errp *error) bool {
	if !m.client.IsValid() {
		return true
	}
	addr, err := s.ClientAddr(msg.ID, func() (*spool.Message, error) { return msg, nil })
	if err != nil {
		*errp = err
		return false
	}
	return addr.IsValid() && m.client.Contains(addr)
}
