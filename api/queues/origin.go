package queues

import (
	"io"
	"net/netip"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
)

// ClientOf is the address from which a message came; not valid: from none, as notifications do. The
// history knows it, and where that is switched off or over, the first Received field, which is ours.
// message gives the row, if that is needed. What is damaged is told where it is read, and is nobody's here.
func (s *Search) ClientOf(id mail.ID, message func() (*spool.Message, error)) (none netip.Addr, err error) {
	from, err := s.Node.History().ClientAddr(id)
	if from.IsValid() || err != nil && mail.KindOf(err) != mail.Broken {
		return from.Unmap(), err
	}
	m, err := message()
	if err != nil && mail.KindOf(err) != mail.Broken {
		return none, err
	}
	if err != nil || m == nil {
		return none, nil
	}
	text, err := s.Node.Spool().Open(m)
	if err != nil {
		return none, nil
	}
	defer text.Close()
	return clientIn(mimeparse.Open(io.LimitReader(text, maxHeaderText), mimeparse.Primary).Header.Get("Received")), nil
}

// clientIn reads the address from a Received field as smtpd writes it: from NAME ([192.0.2.1]) by …
func clientIn(received string) (none netip.Addr) {
	if !strings.HasPrefix(strings.TrimSpace(received), "from ") {
		return none
	}
	_, rest, ok := strings.Cut(received, " ([")
	text, _, closed := strings.Cut(rest, "])")
	if !ok || !closed {
		return none
	}
	ip, err := netip.ParseAddr(strings.TrimPrefix(text, "IPv6:"))
	if err != nil {
		return none
	}
	return ip.Unmap()
}

// cameFrom reports whether the client of a filter has brought a message. It costs a look elsewhere, so
// all else is asked first.
func (s *Search) cameFrom(m *Matcher, msg *spool.Message, errp *error) bool {
	if !m.client.IsValid() {
		return true
	}
	from, err := s.ClientOf(msg.ID, func() (*spool.Message, error) { return msg, nil })
	if err != nil {
		*errp = err
		return false
	}
	return from.IsValid() && m.client.Contains(from)
}
