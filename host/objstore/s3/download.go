package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"

	"bsmtpd/host/objstore"
)

// minProgress is how many bytes a download must advance before its earlier failures are no longer counted.
const minProgress = 256 << 10

var errIgnoredRange = errors.New("the service or a proxy does not support range requests")

// Get implements objstore.Store. The reader resumes an interrupted transfer.
func (s *Store) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := objstore.CheckGet(name, offset, length); err != nil {
		return nil, err
	}
	d := &download{store: s, op: "read", name: name, ctx: ctx, offset: offset, remaining: length}
	if err := d.do(ctx, d.open); err != nil {
		return nil, err
	}
	return d, nil
}

// download reads a range of an object.
type download struct {
	retrier
	ctx       context.Context
	offset    int64
	remaining int64  // or objstore.ToEnd
	etag      string // of the first response, so that a resumption reads the same version
	body      io.ReadCloser
	received  int64 // from body
	err       error
}

// open requests the rest of the range.
func (d *download) open() error {
	var options minio.GetObjectOptions
	switch {
	case d.remaining != objstore.ToEnd: // HTTP has no empty range, and the object's existence must still be checked
		options.Set("Range", fmt.Sprintf("bytes=%d-%d", d.offset, d.offset+max(d.remaining, 1)-1))
	case d.offset > 0:
		options.Set("Range", fmt.Sprintf("bytes=%d-", d.offset))
	}
	if d.etag != "" {
		options.Set("If-Match", `"`+d.etag+`"`)
	}
	d.body, d.received = http.NoBody, 0
	body, info, header, err := d.store.client.GetObject(d.ctx, d.store.location.bucket, d.store.location.prefix+d.name, options)
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable {
		return nil
	}
	if err != nil {
		return err
	}
	if d.offset > 0 && info.Size != 0 && !strings.HasPrefix(header.Get("Content-Range"), fmt.Sprintf("bytes %d-", d.offset)) {
		body.Close()
		return errIgnoredRange
	}
	d.body, d.etag = body, info.ETag
	return nil
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (n int, err error) {
	if d.remaining != objstore.ToEnd {
		p = p[:min(int64(len(p)), d.remaining)]
	}
	for n == 0 && len(p) > 0 && d.err == nil {
		n, err = d.body.Read(p)
		d.offset += int64(n)
		if d.received += int64(n); d.received >= minProgress {
			d.attempts = 0
		}
		if d.remaining != objstore.ToEnd {
			d.remaining -= int64(n)
		}
		if err == io.EOF {
			d.err = err
		} else if err != nil && d.remaining != 0 {
			d.body.Close()
			if d.err = d.retry(d.ctx, err); d.err == nil {
				d.err = d.do(d.ctx, d.open)
			}
		}
	}
	if d.remaining == 0 {
		return n, io.EOF
	}
	return n, d.err
}

// Close implements io.Closer.
func (d *download) Close() error {
	if d.err == nil {
		d.err = http.ErrBodyReadAfterClose
	}
	return d.body.Close()
}
