package imap

import (
	"bytes"
	"io"

	"bsmtpd/server/mailbox"
)

// maxBufferedBytes is up to how many bytes a message is read at once. Then it cannot leave while it is sent.
const maxBufferedBytes = 64 << 10

// messageReader reads a letter from any place. A large one can be read forwards only: to go back is to begin again.
type messageReader struct {
	*mailbox.Message
	buffered []byte
	r        io.Reader // nil: it has to be opened
	offset   int64

	root     *part // nil: not scanned yet
	hasParts bool  // root has its parts, not only its header

	// acquireSlot waits until much may be read that the client does not get: his line does not slow that down. nil: the caller
	// has a turn.
	acquireSlot func() (release func(), err error)
}

// withScanSlot does work that reads so many bytes and sends none.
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
		if m.r, err = m.Open(); err != nil {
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

// Read goes on from where seek has gone.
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

// scan fills root; deep: with all parts, for which all of the text is read.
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
