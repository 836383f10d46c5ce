package scanner

import (
	"errors"
	"fmt"
	"io"
	"net/netip"

	"bsmtpd/mail"
)

// Envelope is who brings a message, and for whom. Texts that are not known are empty.
type Envelope struct {
	ID       string // of the message, for the engines' logs
	Hostname string // our own name

	Client     netip.AddrPort // the port may be 0
	ClientName string         // the client's reverse name, if that leads back to its address
	Helo       string
	TLS        string // version, such as TLSv1.3
	Cipher     string

	From mail.Address
	To   []mail.Address

	// User is the customer who sends it to the world; empty: it comes from a stranger. Engines then
	// do not hold against him what is usual for customers, such as an address that changes.
	User string

	Outbound bool // the message is submitted here, by a customer or a local program
}

// Message is the text as the client sent it, without the fields that this server puts in front
// of it: each attempt to send it is to look the same. It can be read again and by several at once.
// Nobody reads once Ask has returned.
type Message struct {
	Open func() io.Reader
	Size int64 // bytes that Open gives
}

// errMessageRead is an error of the message, and not of an engine.
var errMessageRead = errors.New("the message cannot be read")

// messageReader reads a message and tells its errors from those of an engine.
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
