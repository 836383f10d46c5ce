package imap

import (
	"bytes"
	"io"

	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/mailbox"
)

// maxBufferedBytes is the size of the largest message that is read into memory whole. Removing such a message
// cannot interrupt its transfer.
const maxBufferedBytes = 64 << 10

// messageReader provides seekable access to a stored message. A large message is streamed, so seeking backward
// reopens it.
type messageReader struct {
	*mailbox.Message
	buffered []byte
	r        io.Reader // nil if the message must be opened
	offset   int64

	root     *part // nil until the message is scanned
	hasParts bool  // root includes the MIME structure, not only the header

	envelope  mimeparse.Header // see loadEnvelope
	preloaded bool

	open func(*mailbox.Message) (io.Reader, error)

	// acquireSlot waits for a scan slot. Slots limit large reads whose data is not sent to the client, because the
	// network does not throttle them. It is nil if the caller already holds a slot.
	acquireSlot func() (release func(), err error)
}

// withScanSlot runs work, which reads n bytes without sending them. It holds a scan slot if n is large.
func (m *messageReader) withScanSlot(n int64, work func() error) error {
	if m.acquireSlot == nil || n <= maxBufferedBytes {
		return work()
	}
	release, err := m.acquireSlot()
	if err != nil {
		return err
	}
	defer release()
	return work()
}

func (m *messageReader) seek(offset int64) (err error) {
	if m.buffered == nil && (m.r == nil || offset < m.offset) {
		if m.r, err = m.open(m.Message); err != nil {
			return err
		}
		if m.offset = 0; m.Size <= maxBufferedBytes {
			data := make([]byte, m.Size)
			if _, err := io.ReadFull(m, data); err != nil {
				return err
			}
			m.buffered = data
		}
	}
	if m.buffered != nil {
		m.r, m.offset = bytes.NewReader(m.buffered[offset:]), offset
		return nil
	}
	return m.withScanSlot(offset-m.offset, func() error {
		_, err := io.CopyN(io.Discard, m, offset-m.offset)
		return err
	})
}

// Read reads from the current offset. seek must be called first.
func (m *messageReader) Read(p []byte) (int, error) {
	if m.r == nil {
		return 0, io.ErrUnexpectedEOF
	}
	n, err := m.r.Read(p)
	if m.offset += int64(n); err != nil && err != io.EOF {
		m.r = nil
	}
	return n, err
}

// scan parses the header into m.root. If withParts is set, it reads the whole message to parse the MIME structure
// too.
func (m *messageReader) scan(withParts bool) error {
	if m.root != nil && (m.hasParts || !withParts) {
		return nil
	}
	if err := m.seek(0); err != nil {
		return err
	}
	read := func() error {
		root, err := scan(m, withParts)
		if err == nil {
			root.end = m.Size
			m.root, m.hasParts = root, withParts
		}
		return err
	}
	if !withParts {
		return read()
	}
	return m.withScanSlot(m.Size, read)
}
