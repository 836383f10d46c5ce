package s3

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io"
	"io/fs"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
)

// Store is an objstore.Store in a bucket. Each object is uploaded with one request, so an interruption leaves no
// incomplete multipart upload. Temporary failures are retried for a limited time.
type Store struct {
	location   location
	region     string // empty if the service is asked for it
	keys       accessKeys
	transport  *transport
	client     minio.Core
	retryDelay time.Duration
}

var _ objstore.Store = (*Store)(nil)

// Open returns the store at a location: a *Store for a URL, and otherwise an *objstore.Dir. It reads the files that cfg
// names, but does not contact the service. getenv returns an environment variable, and may be nil.
func Open(h host.Host, location string, cfg Config, getenv func(string) string) (objstore.Store, error) {
	if getenv == nil {
		getenv = func(string) string { return "" }
	}
	if location != "" && !IsURL(location) {
		return objstore.NewDir(h.FS, location), nil
	}
	s, err := newStore(h, location, cfg, getenv)
	if err != nil {
		return nil, &objstore.Error{Kind: objstore.ErrInvalid, Op: "open", Location: "the S3 location", Err: err}
	}
	return s, nil
}

func newStore(h host.Host, location string, cfg Config, getenv func(string) string) (s *Store, err error) {
	if location == "" {
		return nil, errors.New("no location; name a directory or an S3 URL")
	}
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	cfg = cfg.withEnvironment(getenv)
	s = &Store{region: cfg.Region, retryDelay: firstRetryDelay}
	if s.location, err = resolve(location, cfg); err != nil {
		return nil, err
	}
	if s.keys, err = cfg.keys(h.FS, getenv); err != nil {
		return nil, err
	}
	if s.transport, err = newTransport(h, cfg.CAFile); err != nil {
		return nil, err
	}
	s.transport.keys = s.keys
	s.client.Client, err = minio.New(s.location.endpoint.Host, &minio.Options{
		Creds:  credentials.NewStaticV4(s.keys.id, s.keys.secret, s.keys.token),
		Secure: s.location.endpoint.Scheme == "https", Region: cfg.Region, Transport: s.transport,
		MaxRetries: 1, // see retrier, which also covers interrupted responses
	})
	return s, err
}

// Close closes the idle connections, which otherwise end after a short time. The Store remains usable.
func (s *Store) Close() error {
	s.transport.http.CloseIdleConnections()
	return nil
}

// String implements objstore.Store.
func (s *Store) String() string { return s.location.String() }

// Put implements objstore.Store. The service verifies the object against its Content-MD5, which all services support
// and which buckets with Object Lock require.
func (s *Store) Put(ctx context.Context, name string, data []byte) error {
	if err := objstore.CheckPut(name, data); err != nil {
		return err
	}
	sum := md5.Sum(data)
	r := retrier{store: s, op: "write", name: name}
	return r.do(ctx, func() error {
		body := &upload{unsent: data}
		defer body.revoke()
		_, err := s.client.PutObject(ctx, s.location.bucket, s.location.prefix+name, body, int64(len(data)),
			base64.StdEncoding.EncodeToString(sum[:]), "", minio.PutObjectOptions{DisableContentSha256: true})
		return err
	})
}

// upload is a request body that can be revoked, because net/http may read it after the request has returned.
type upload struct {
	mu      sync.Mutex // guards the fields below
	unsent  []byte
	revoked bool
}

func (u *upload) Read(p []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case len(u.unsent) == 0:
		return 0, io.EOF
	case u.revoked:
		return 0, fs.ErrClosed
	}
	n := copy(p, u.unsent)
	u.unsent = u.unsent[n:]
	return n, nil
}

func (u *upload) revoke() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.revoked = true
}

// Delete implements objstore.Store.
func (s *Store) Delete(ctx context.Context, name string) error {
	if err := objstore.CheckName(name); err != nil {
		return err
	}
	r := retrier{store: s, op: "delete", name: name}
	err := r.do(ctx, func() error {
		return s.client.RemoveObject(ctx, s.location.bucket, s.location.prefix+name, minio.RemoveObjectOptions{})
	})
	if errors.Is(err, objstore.ErrNotFound) {
		return nil
	}
	return err
}

// List implements objstore.Store. After a failure it continues behind the last key.
func (s *Store) List(ctx context.Context, dir string, fn func(objstore.Object) error) error {
	dir, err := objstore.CheckList(dir)
	if err != nil {
		return err
	}
	options := minio.ListObjectsOptions{Prefix: s.location.prefix, Recursive: true, FetchOwner: new(false)}
	if dir != "" {
		options.Prefix += dir + "/"
	}
	r := retrier{store: s, op: "list", name: dir}
	var fnErr error
	err = r.do(ctx, func() error {
		for o := range s.client.ListObjectsIter(ctx, s.location.bucket, options) {
			if o.Err != nil {
				return o.Err
			}
			options.StartAfter, r.attempts = o.Key, 0
			name, inStore := strings.CutPrefix(o.Key, s.location.prefix)
			object, listed := objstore.Describe(dir, name, o.Size, o.LastModified)
			if !inStore || !listed {
				continue
			}
			if fnErr = fn(object); fnErr != nil {
				return nil
			}
		}
		return ctx.Err() // the iterator ends without an error when ctx does
	})
	if fnErr != nil {
		return fnErr
	}
	return err
}
