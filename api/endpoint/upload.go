package endpoint

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/mail"
)

// FormatQuery is the query parameter that selects the format of an imported or exported file.
type FormatQuery struct {
	Format string `query:"format" enum:"csv,jsonl" default:"csv"`
}

// ImportQuery holds the query parameters of an import.
type ImportQuery struct {
	FormatQuery
	DryRun bool   `query:"dry_run" doc:"report the changes without applying them"`
	Name   string `query:"name" maxLength:"255" doc:"file name to use in error messages"`
}

// ErrTooLarge means that an upload exceeds its size limit.
var ErrTooLarge = errors.New("the file is too large")

// ImportFile returns a response that passes the request body to read and streams its progress.
func (s *Streamer) ImportFile(in *ImportQuery, limit mail.Size, read func(p *Reporter, file io.Reader, name string) error) (*huma.StreamResponse, error) {
	return s.Upload(limit, func(file io.Reader) *huma.StreamResponse {
		return s.Progress(func(p *Reporter) error {
			p.DryRun = in.DryRun
			return read(p, file, cmp.Or(in.Name, "input"))
		})
	}), nil
}

// Upload returns the response that respond creates, and lets it read the request body while it is being written. The
// reader fails with ErrTooLarge after limit bytes, or at once if the request announces more.
func (s *Streamer) Upload(limit mail.Size, respond func(file io.Reader) *huma.StreamResponse) *huma.StreamResponse {
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		r, w := humago.Unwrap(hctx)
		rc := http.NewResponseController(w)
		// The response starts before the upload ends. The connection must not be reused: if reading stops early, the
		// rest of the file would precede the next request.
		hctx.SetHeader("Connection", "close")
		if err := rc.EnableFullDuplex(); err != nil {
			s.Log.Debug("cannot stream import progress", "error", err)
		}
		file := &uploadReader{r: r.Body, limit: limit}
		if r.ContentLength > int64(limit) {
			file.err = file.tooLarge()
		}
		respond(file).Body(hctx)
		// Closing the connection while the client sends would reset it, and the client would report that instead of
		// the response (RFC 9112 section 9.6). A client that still waits for "100 Continue" sends nothing.
		isSending := file.size > 0 || r.Header.Get("Expect") == ""
		hasUnreadData := file.err == nil || errors.Is(file.err, ErrTooLarge)
		if body, ok := r.Body.(*timedBody); ok && isSending && hasUnreadData {
			body.linger()
		}
	}}
}

// uploadReader limits the size of a request body. It does not read after the first error.
type uploadReader struct {
	r           io.Reader
	size, limit mail.Size
	err         error
}

func (u *uploadReader) Read(b []byte) (n int, err error) {
	if u.err == nil {
		n, u.err = u.r.Read(b)
	}
	if u.size += mail.Size(n); u.size > u.limit {
		n, u.err = 0, u.tooLarge()
	}
	return n, u.err
}

func (u *uploadReader) tooLarge() error {
	return fmt.Errorf("%w; split it into parts of at most %s", ErrTooLarge, u.limit)
}

// BodyReader returns the body of a request. The caller must limit the size.
func (s *Streamer) BodyReader(hctx huma.Context) io.Reader {
	r, _ := humago.Unwrap(hctx)
	return r.Body
}
