package ldapsync

import (
	"bytes"
	"errors"
	"io"
	"net"
	"sync/atomic"

	"bsmtpd/filter/ldapsync/sources"
)

// Limits on what a server may send. A response is everything that answers one request, such as a page of entries.
const (
	maxMessageBytes     = 1 << 20
	maxResponseBytes    = 16 << 20
	maxResponseElements = 100_000 // BER elements, each of which takes several hundred bytes once it is decoded
	maxSyncBytes        = 256 << 20
	maxDepth            = 10 // of nested BER elements
	maxOpaqueBytes      = 64 // of a control value that is not BER
)

const (
	berSequence    = 0x30
	berConstructed = 0x20
	berLongForm    = 0x80
	berHighTag     = 0x1f
	maxLengthBytes = 4
)

var errNotLDAP = errors.New("the server's answer is not LDAP; check the port, and whether it needs ldap:// or ldaps://")

// limitedConn passes on only LDAP messages that are within the limits. The LDAP library would otherwise decode any
// amount of data, and can be limited only through global variables.
type limitedConn struct {
	net.Conn
	pending bytes.Reader // the rest of the current message
	total   int

	responseBytes, responseElements atomic.Int64
	failure                         atomic.Pointer[error] // the library does not wrap read errors
}

// Write sends a request, which starts a new response.
func (c *limitedConn) Write(p []byte) (int, error) {
	c.responseBytes.Store(0)
	c.responseElements.Store(0)
	return c.Conn.Write(p)
}

func (c *limitedConn) Read(p []byte) (int, error) {
	if c.pending.Len() == 0 {
		message, err := c.readMessage()
		if err != nil {
			c.failure.CompareAndSwap(nil, &err)
			return 0, err
		}
		c.pending.Reset(message)
	}
	return c.pending.Read(p)
}

// readMessage reads one message, and nothing beyond it.
func (c *limitedConn) readMessage() ([]byte, error) {
	header := make([]byte, 2, 2+maxLengthBytes)
	if _, err := io.ReadFull(c.Conn, header); err != nil {
		return nil, err
	}
	if header[0] != berSequence || header[1] > berLongForm+maxLengthBytes {
		return nil, errNotLDAP
	}
	header = header[:2+max(0, int(header[1])-berLongForm)]
	if _, err := io.ReadFull(c.Conn, header[2:]); err != nil {
		return nil, err
	}
	_, length, ok := parseHeader(header)
	if !ok {
		return nil, errNotLDAP
	}
	tooLarge := func() error {
		return fail(sources.TooLarge, "the server sent too much data; narrow the base DN or the filter, and enable paged results")
	}
	if length > maxMessageBytes {
		return nil, tooLarge()
	}
	message := append(header, make([]byte, length)...)
	if _, err := io.ReadFull(c.Conn, message[len(header):]); err != nil {
		return nil, err
	}
	elements, ok := countElements(message, maxDepth)
	embedded, embeddedOK := countControlElements(message)
	if elements += embedded; !ok || !embeddedOK {
		return nil, errNotLDAP
	}
	if c.total += len(message); c.total > maxSyncBytes || c.responseBytes.Add(int64(len(message))) > maxResponseBytes || c.responseElements.Add(elements) > maxResponseElements {
		return nil, tooLarge()
	}
	return message, nil
}

// parseHeader returns the size of a BER element's header and of its content. LDAP allows only definite lengths
// (RFC 4511 section 5.1), and has no tags above 30.
func parseHeader(b []byte) (size int, length int64, ok bool) {
	if len(b) < 2 || b[0]&berHighTag == berHighTag {
		return 0, 0, false
	}
	if b[1] < berLongForm {
		return 2, int64(b[1]), true
	}
	if size = 2 + int(b[1]-berLongForm); size == 2 || size > 2+maxLengthBytes || size > len(b) {
		return 0, 0, false
	}
	for _, digit := range b[2:size] {
		length = length<<8 | int64(digit)
	}
	return size, length, true
}

// cutElement returns the content of the first BER element in b, and what follows that element.
func cutElement(b []byte) (content, rest []byte, ok bool) {
	size, length, ok := parseHeader(b)
	if !ok || length > int64(len(b)-size) {
		return nil, nil, false
	}
	return b[size:][:length], b[size:][length:], true
}

// countElements counts the BER elements in b. It returns false if they are malformed or nested deeper than depth.
func countElements(b []byte, depth int) (n int64, ok bool) {
	for ; len(b) > 0; n++ {
		content, rest, ok := cutElement(b)
		if !ok || depth == 0 {
			return 0, false
		}
		if b[0]&berConstructed != 0 {
			inner, ok := countElements(content, depth-1)
			if !ok {
				return 0, false
			}
			n += inner
		}
		b = rest
	}
	return n, true
}

// countControlElements is countElements for the values of a message's controls (RFC 4511 section 4.1.11). They are
// octet strings, but the library decodes them as BER.
func countControlElements(message []byte) (n int64, ok bool) {
	fields, _, _ := cutElement(message)
	_, fields, _ = cutElement(fields) // skips the message ID
	_, fields, _ = cutElement(fields) // skips the operation
	controls, _, _ := cutElement(fields)
	for len(controls) > 0 {
		var control, value []byte
		control, controls, _ = cutElement(controls)
		_, control, _ = cutElement(control) // skips the type
		for len(control) > 0 {
			value, control, _ = cutElement(control)
			inner, ok := countElements(value, maxDepth)
			if !ok && len(value) > maxOpaqueBytes {
				return 0, false
			}
			n += inner
		}
	}
	return n, true
}
