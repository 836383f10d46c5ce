package outbound

import (
	"bytes"
	"context"
	"io"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// Signature gives the field that signs a letter of this server itself, by the provider's key for its
// author's domain; "": there is none.
func (c *Checker) Signature(ctx context.Context, author mail.Domain, msg []byte) (string, error) {
	open := func() io.Reader { return bytes.NewReader(msg) }
	tx := &transaction{checker: c, config: c.config.Load(), msg: policy.Message{Open: open, Size: int64(len(msg))}}
	tx.header = mimeparse.Open(open(), mimeparse.Primary).Header
	tx.submission.Author = author
	err := tx.addSignature(ctx)
	return tx.prepend.String(), err
}
