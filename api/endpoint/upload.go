package endpoint

import (
	"cmp"
	"io"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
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

// ImportFile returns a response that passes the request body to read and streams its progress.
func (s *Streamer) ImportFile(in *ImportQuery, read func(p *Reporter, file io.Reader, name string) error) (*huma.StreamResponse, error) {
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		file := s.UploadReader(hctx)
		s.Progress(func(p *Reporter) error {
			p.DryRun = in.DryRun
			return read(p, file, cmp.Or(in.Name, "input"))
		}).Body(hctx)
	}}, nil
}

// UploadReader returns a reader for the request body that can be used while the response is being written. It
// enforces the import size limit and the read timeout.
func (s *Streamer) UploadReader(hctx huma.Context) io.Reader {
	r, w := humago.Unwrap(hctx)
	rc := http.NewResponseController(w)
	// The response starts before the upload ends. The connection must not be reused: if reading stops early, the
	// rest of the file would precede the next request.
	hctx.SetHeader("Connection", "close")
	if err := rc.EnableFullDuplex(); err != nil {
		s.Log.Debug("cannot stream import progress", "error", err)
	}
	return http.MaxBytesReader(w, io.NopCloser(&deadlineReader{r: r.Body, rc: rc, timeout: s.ReadTimeout()}), int64(s.MaxImport()))
}

// deadlineReader renews the connection's read deadline before each read.
type deadlineReader struct {
	r       io.Reader
	rc      *http.ResponseController
	timeout time.Duration
}

func (d *deadlineReader) Read(b []byte) (int, error) {
	d.rc.SetReadDeadline(time.Now().Add(d.timeout))
	return d.r.Read(b)
}

// BodyReader returns a reader for a request body that is read before the response is written. Each read renews the
// read and write deadlines, so that a large upload may take long. The caller must limit the size.
func (s *Streamer) BodyReader(hctx huma.Context) io.Reader {
	r, w := humago.Unwrap(hctx)
	return &bodyReader{deadlineReader{r: r.Body, rc: http.NewResponseController(w), timeout: s.ReadTimeout()}, s.WriteTimeout()}
}

type bodyReader struct {
	deadlineReader
	writeTimeout time.Duration
}

func (b *bodyReader) Read(p []byte) (int, error) {
	defer func() { b.rc.SetWriteDeadline(time.Now().Add(b.writeTimeout)) }()
	return b.deadlineReader.Read(p)
}
