package queues

import (
	"io"
	"net/netip"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
)

// ClientAddr is the address from which a message came; not valid: from none, as notifications do. The
// history knows it, and where that is switched off or over, the first Received field, which is ours.
// message gives the row, if that is needed. What is damaged is told where it is read, and is nobody's here.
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
	content, err := s.Node.Spool().Open(m)
	if err != nil {
		return zero, nil
	}
	defer content.Close()
	return parseReceivedAddr(mimeparse.Open(io.LimitReader(content, maxHeaderBytes), mimeparse.Primary).Header.Get("Received")), nil
}

// parseReceivedAddr reads the address from a Received field as smtpd writes it: from NAME ([192.0.2.1]) by …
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

// matchesClient reports whether the client of a filter has brought a message. It costs a look elsewhere, so
// all else is asked first.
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
