package endpoint

import (
	"cmp"
	"io"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
)

// FormatQuery says how accounts stand in a file.
type FormatQuery struct {
	Format string `query:"format" enum:"csv,jsonl" default:"csv"`
}

// ImportQuery says what to do with a file.
type ImportQuery struct {
	FormatQuery
	DryRun bool   `query:"dry_run" doc:"report the changes without applying them"`
	Name   string `query:"name" maxLength:"255" doc:"file name to use in error messages"`
}

// ImportFile passes the request body to read, and answers with its progress.
func (s *Streamer) ImportFile(in *ImportQuery, read func(p *Reporter, file io.Reader, name string) error) (*huma.StreamResponse, error) {
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		file := s.UploadReader(hctx)
		s.Progress(func(p *Reporter) error {
			p.DryRun = in.DryRun
			return read(p, file, cmp.Or(in.Name, "input"))
		}).Body(hctx)
	}}, nil
}

// UploadReader is the body of a request that is read while it is answered.
func (s *Streamer) UploadReader(hctx huma.Context) io.Reader {
	r, w := humago.Unwrap(hctx)
	rc := http.NewResponseController(w)
	// The answer begins before the file has ended. The connection is used for nothing else
	// after it: where reading stopped early, the rest of the file would stand before the next
	// request.
	hctx.SetHeader("Connection", "close")
	if err := rc.EnableFullDuplex(); err != nil {
		s.Log.Debug("cannot stream import progress", "error", err)
	}
	return http.MaxBytesReader(w, io.NopCloser(&deadlineReader{r: r.Body, rc: rc, timeout: s.ReadTimeout()}), int64(s.MaxImport()))
}

// deadlineReader gives the caller time anew for each part of the body.
type deadlineReader struct {
	r       io.Reader
	rc      *http.ResponseController
	timeout time.Duration
}

func (d *deadlineReader) Read(b []byte) (int, error) {
	d.rc.SetReadDeadline(time.Now().Add(d.timeout))
	return d.r.Read(b)
}
