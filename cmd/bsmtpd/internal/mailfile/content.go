package mailfile

import (
	"crypto/sha256"
	"io"

	"bsmtpd/mail/mbox"
	"bsmtpd/spool/folders"
)

var errTooLarge error = &mbox.TooLargeError{Limit: folders.MaxImportBytes}

// messageReader streams a stored message from an open file.
type messageReader struct {
	*mbox.Reader
	io.Closer
}

// describe reads the whole message and closes it.
func (r *messageReader) describe() (c content, err error) {
	defer r.Close()
	digest := sha256.New()
	c.Size, err = io.CopyBuffer(digest, r, make([]byte, maxLineBytes))
	c.xuidl = r.Field("x-uidl")
	digest.Sum(c.SHA256[:0])
	return c, err
}
