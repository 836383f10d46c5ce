package imap

import (
	"bytes"
	"io"

	"bsmtpd/server/mailbox"
)

// smallText is up to how many bytes a message is read at once. Then it cannot leave while it is sent.
const smallText = 64 << 10

// text reads a letter from any place. A large one can be read forwards only: to go back is to begin again.
type text struct {
	*mailbox.Letter
	small []byte
	r     io.Reader // nil: it has to be opened
	at    int64

	root *part // nil: not scanned yet
	deep bool  // root has its parts, not only its header

	// turn waits until much may be read that the client does not get: his line does not slow that down. nil: the caller
	// has a turn.
	turn func() (done func(), err error)
}

// pass does work that reads so many bytes and sends none.
func (t *text) pass(bytes int64, work func() error) error {
	if t.turn == nil || bytes <= smallText {
		return work()
	}
	done, err := t.turn()
	if err != nil {
		return err
	}
	defer done()
	return work()
}

func (t *text) seek(to int64) (err error) {
	if t.small == nil && (t.r == nil || to < t.at) {
		if t.r, err = t.Open(); err != nil {
			return err
		}
		if t.at = 0; t.Size <= smallText {
			all := make([]byte, t.Size)
			if _, err := io.ReadFull(t, all); err != nil {
				return err
			}
			t.small = all
		}
	}
	if t.small != nil {
		t.r, t.at = bytes.NewReader(t.small[to:]), to
		return nil
	}
	return t.pass(to-t.at, func() error {
		_, err := io.CopyN(io.Discard, t, to-t.at)
		return err
	})
}

// Read goes on from where seek has gone.
func (t *text) Read(p []byte) (int, error) {
	if t.r == nil {
		return 0, io.ErrUnexpectedEOF
	}
	n, err := t.r.Read(p)
	if t.at += int64(n); err != nil && err != io.EOF {
		t.r = nil
	}
	return n, err
}

// scan fills root; deep: with all parts, for which all of the text is read.
func (t *text) scan(deep bool) error {
	if t.root != nil && (t.deep || !deep) {
		return nil
	}
	if err := t.seek(0); err != nil {
		return err
	}
	read := func() error {
		root, err := scan(t, deep)
		if err == nil {
			root.end = t.Size
			t.root, t.deep = root, deep
		}
		return err
	}
	if !deep {
		return read()
	}
	return t.pass(t.Size, read)
}
