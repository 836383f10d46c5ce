package endpoint

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"
)

// readTimeoutAdvice explains the timeout of a request body.
const readTimeoutAdvice = "the client sent nothing for longer than api.read_timeout"

// lingerTime is how long the rest of an upload is discarded after the response has been sent.
const lingerTime = 5 * time.Second

// ApplyReadTimeout makes the read timeout apply to each read of a request's body, so that a slow upload may take long
// and a stalled one fails. The write timeout starts again after each read.
func (s *Streamer) ApplyReadTimeout(w http.ResponseWriter, r *http.Request) {
	if r.Body == http.NoBody {
		return
	}
	rc := http.NewResponseController(w)
	rc.SetReadDeadline(time.Now().Add(s.ReadTimeout())) // net/http discards a body that the handler does not read
	r.Body = &timedBody{ReadCloser: r.Body, rc: rc, limits: s}
}

// timedBody is a request body that renews the connection's deadlines.
type timedBody struct {
	io.ReadCloser
	rc     *http.ResponseController
	limits *Streamer
	err    error // the result of all reads after the end of the body or a timeout
}

// Read implements io.Reader.
func (b *timedBody) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	b.rc.SetReadDeadline(time.Now().Add(b.limits.ReadTimeout()))
	n, err := b.ReadCloser.Read(p)
	b.rc.SetWriteDeadline(time.Now().Add(b.limits.WriteTimeout()))
	switch {
	case err == io.EOF:
		// net/http keeps reading to detect a disconnect. It would treat an expired deadline as one, and cancel the request.
		b.rc.SetReadDeadline(time.Time{})
		b.err = err
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = fmt.Errorf("%s: %w", readTimeoutAdvice, os.ErrDeadlineExceeded)
		b.err = err
	}
	return n, err
}

// linger discards the rest of the body for at most lingerTime.
func (b *timedBody) linger() {
	if b.rc.SetReadDeadline(time.Now().Add(lingerTime)) == nil {
		io.Copy(io.Discard, b.ReadCloser)
	}
}
