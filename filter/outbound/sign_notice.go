package outbound

import (
	"bytes"
	"context"
	"io"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// Signature returns the DKIM-Signature headers for a notice that this server generates, using the provider's key
// for the author's domain. It returns "" if there is no key.
func (c *Checker) Signature(ctx context.Context, author mail.Domain, msg []byte) (string, error) {
	open := func() io.Reader { return bytes.NewReader(msg) }
	tx := &transaction{checker: c, config: c.config.Load(), msg: policy.Message{Open: open, Size: int64(len(msg))}}
	tx.header = mimeparse.Open(open(), mimeparse.Primary).Header
	tx.submission.Author = author
	err := tx.addSignature(ctx)
	return tx.prepend.String(), err
}
