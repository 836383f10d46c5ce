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
func (d *Desk) Signature(ctx context.Context, author mail.Domain, letter []byte) (string, error) {
	open := func() io.Reader { return bytes.NewReader(letter) }
	v := &visit{desk: d, set: d.set.Load(), text: policy.Text{Open: open, Size: int64(len(letter))}}
	v.header = mimeparse.Open(open(), mimeparse.Primary).Header
	v.sent.Author = author
	err := v.signed(ctx)
	return v.fields.String(), err
}
