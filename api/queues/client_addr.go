package queues

import (
	"net/netip"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/listing"
)

// ClientAddrs returns the IP address of the SMTP client that sent each queued message, or the zero address if there is
// none, as for a locally generated notice. messages must be in descending order of ID.
func (s *Search) ClientAddrs(messages []spool.MessageSummary) ([]netip.Addr, error) {
	ids := make([]mail.ID, len(messages))
	for i, m := range messages {
		ids[i] = m.ID
	}
	return s.clientAddrs(ids, func(i int) (spool.Message, bool, error) { return s.Node.Spool().Message(messages[i].Queue, ids[i]) })
}

// clientAddrs looks up client addresses in the history. If that is disabled or has expired, it calls loadMessage and
// uses receivedFrom. Corrupt data yields the zero address here and is reported when the message is read. ids must be in
// descending order.
func (s *Search) clientAddrs(ids []mail.ID, loadMessage func(i int) (spool.Message, bool, error)) ([]netip.Addr, error) {
	addrs, err := s.Node.History().ClientAddrs(ids...)
	if endpoint.IgnoreCorrupt(err) != nil {
		return nil, err
	}
	for i := range addrs {
		if addrs[i] = addrs[i].Unmap(); addrs[i].IsValid() {
			continue
		}
		m, ok, err := loadMessage(i)
		if err = endpoint.IgnoreCorrupt(err); ok && err == nil {
			addrs[i], err = s.receivedFrom(&m)
		}
		if err != nil {
			return nil, err
		}
	}
	return addrs, nil
}

// receivedFrom returns the client address in a message's first Received header, which this server added.
func (s *Search) receivedFrom(m *spool.Message) (zero netip.Addr, err error) {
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
	addrs, err := s.clientAddrs([]mail.ID{msg.ID}, func(int) (spool.Message, bool, error) { return *msg, true, nil })
	if err != nil {
		*errp = err
		return false
	}
	return m.client.Contains(addrs[0])
}
