package mirror

import (
	"io"
	"sync/atomic"

	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// storedBody opens a stored body, and remembers a failure of the object store. The layers that encrypt, decrypt and
// stage the data do not all pass on the cause of an error.
type storedBody struct {
	spool   spool.Reader
	id      spool.BodyID
	failure atomic.Pointer[error]
}

func (b *storedBody) open() (io.ReadCloser, error) {
	if err := b.remoteErr(); err != nil {
		return nil, err
	}
	if err := b.spool.Bodies().Preload(b.id, body.PreloadBytes); err != nil {
		return nil, b.note(err)
	}
	r, err := b.spool.OpenBody(b.id)
	if err != nil {
		return nil, err
	}
	return storedBodyReader{r, b}, nil
}

// remoteErr returns the failure of the object store, or nil if there was none.
func (b *storedBody) remoteErr() error {
	if err := b.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// note remembers err if it is a failure of the object store, and returns it.
func (b *storedBody) note(err error) error {
	if body.IsRemoteError(err) {
		b.failure.Store(&err)
	}
	return err
}

type storedBodyReader struct {
	io.ReadCloser
	body *storedBody
}

func (r storedBodyReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	return n, r.body.note(err)
}
