package scanner

import (
	"errors"
	"fmt"
	"io"
	"net/netip"

	"bsmtpd/mail"
)

// Envelope describes the SMTP client, sender and recipients of a message. Unknown values are empty.
type Envelope struct {
	ID       string // the message's ID, for the scanners' logs
	Hostname string // this server's hostname

	Client     netip.AddrPort // the port may be 0
	ClientName string         // the client's forward-confirmed reverse DNS name
	Helo       string
	TLS        string // version, such as TLSv1.3
	Cipher     string

	From mail.Address
	To   []mail.Address

	// User is the customer who submitted an outbound message, or "" for an unauthenticated client. If it is set,
	// scanners do not penalize traits that are normal for customers, such as a dynamic IP address.
	User string

	Outbound bool // the message is submitted here, by a customer or a local program
}

// Message is the message data as the client sent it. It excludes the headers that this server prepends, so that a
// retry has the same content. Open may be called repeatedly and concurrently. No reads happen after Scanner.Scan
// has returned.
type Message struct {
	Open func() io.Reader
	Size int64 // length of the data in bytes
}

// errMessageRead marks a local failure to read the message, as opposed to a scanner failure.
var errMessageRead = errors.New("the message cannot be read")

// messageReader reads a message of known size and wraps its errors in errMessageRead.
type messageReader struct {
	r         io.Reader
	remaining int64
}

func (m Message) newReader() *messageReader { return &messageReader{m.Open(), m.Size} }

func (r *messageReader) Read(p []byte) (int, error) {
	if r.remaining <= 0 {
		return 0, io.EOF
	}
	n, err := r.r.Read(p[:min(int64(len(p)), r.remaining)])
	r.remaining -= int64(n)
	if errors.Is(err, io.EOF) {
		if r.remaining == 0 {
			return n, io.EOF
		}
		err = fmt.Errorf("truncated by %d bytes", r.remaining)
	}
	if err != nil {
		err = fmt.Errorf("%w: %w", errMessageRead, err)
	}
	return n, err
}
