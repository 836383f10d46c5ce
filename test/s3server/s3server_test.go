package s3server_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/sync/errgroup"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/host/objstore/storetest"
	"bsmtpd/test/harness"
	"bsmtpd/test/s3server"
	"bsmtpd/test/tier"
)

func open(t *testing.T, location string, cfg s3.Config) objstore.Store {
	t.Helper()
	store, err := s3.Open(host.System(), location, cfg, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.(io.Closer).Close() })
	return store
}

func TestStoreOnMinIO(t *testing.T) {
	tier.Integration(t)
	server := s3server.Start(t)
	t.Run("Conformance", func(t *testing.T) {
		storetest.Run(t, func(t *testing.T) objstore.Store { return open(t, server.URL(t.Name()), server.Config()) })
	})
	t.Run("URLForms", func(t *testing.T) { testURLForms(t, server) })
	t.Run("Mistakes", func(t *testing.T) { testMistakes(t, server) })
	t.Run("ClockSkew", func(t *testing.T) { testClockSkew(t, server) })
	t.Run("PagedListing", func(t *testing.T) { testPagedListing(t, server) })
	testRestart(t, server)
}

func testURLForms(t *testing.T, server *s3server.Server) {
	if err := open(t, "s3://backups/Mail server/é+1%", server.Config()).Put(t.Context(), "a/b", []byte("x")); err != nil {
		t.Fatal(err)
	}
	const escaped = "Mail%20server/é+1%25"
	for location, want := range map[string]string{
		"S3://backups//Mail server/é+1%/": "a/b", server.URL(escaped): "a/b", "s3:" + server.URL(escaped): "a/b",
		"s3://backups/Mail server/é": "", // a prefix ends at a slash
	} {
		got := ""
		err := open(t, location, server.Config()).List(t.Context(), "", func(o objstore.Object) error { got += o.Name; return nil })
		if err != nil || got != want {
			t.Errorf("%s lists %q, want %q: %v", location, got, want, err)
		}
	}
}

func testMistakes(t *testing.T, server *s3server.Server) {
	for _, c := range []struct {
		bucket string
		change func(*s3.Config)
		kind   error
		text   string
	}{
		{"backup", func(*s3.Config) {}, objstore.ErrInvalid, "the bucket backup does not exist"},
		{"backup", func(c *s3.Config) { c.Region = s3server.Region }, objstore.ErrInvalid, "the bucket backup does not exist"},
		{"backups", func(c *s3.Config) { c.AccessKey = "other" }, objstore.ErrDenied, "does not know the access key"},
		{"backups", func(c *s3.Config) { c.SecretKey += "x" }, objstore.ErrDenied, "the secret key is wrong"},
		{"backups", func(c *s3.Config) { c.Region = "other-2" }, objstore.ErrInvalid, "is in region " + s3server.Region},
		{"backups", func(c *s3.Config) { c.Endpoint = strings.TrimPrefix(c.Endpoint, "http://") }, objstore.ErrInvalid, "does not use TLS"},
		{"backups", func(c *s3.Config) { c.Endpoint = "http://" + harness.FreeAddr(t, "127.0.0.1") }, objstore.ErrUnreachable, "connection refused"},
	} {
		cfg := server.Config()
		c.change(&cfg)
		store, ctx := open(t, "s3://"+c.bucket+"/mistakes", cfg), t.Context()
		_, err := store.Get(ctx, "a", 0, objstore.ToEnd)
		errs := []error{err}
		if c.kind != objstore.ErrUnreachable { // which takes time
			errs = append(errs, store.Put(ctx, "a", storetest.Data(4<<20)), store.Delete(ctx, "a"), store.List(ctx, "", nil))
		}
		for i, err := range errs {
			if !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.text) || strings.Contains(err.Error(), s3server.SecretKey) {
				t.Errorf("operation %d: got %v, want %q", i, err, c.text)
			}
		}
	}
}

func testClockSkew(t *testing.T, server *s3server.Server) {
	synctest.Test(t, func(t *testing.T) { // its clock starts in the year 2000
		err := open(t, server.URL("skew"), server.Config()).Put(t.Context(), "a", nil)
		if !errors.Is(err, objstore.ErrDenied) || !strings.Contains(err.Error(), "clocks") {
			t.Errorf("got %v", err)
		}
	})
}

func testPagedListing(t *testing.T, server *s3server.Server) {
	tier.Long(t)
	const objects = 1010 // a page has 1,000
	store := open(t, server.URL("paged"), server.Config())
	var puts errgroup.Group
	puts.SetLimit(8)
	for i := range objects {
		puts.Go(func() error { return store.Put(t.Context(), fmt.Sprint(i), nil) })
	}
	count := 0
	if err := errors.Join(puts.Wait(), store.List(t.Context(), "", func(objstore.Object) error { count++; return nil })); err != nil || count != objects {
		t.Errorf("listed %d objects: %v", count, err)
	}
}

// testRestart kills the server in the middle of a download.
func testRestart(t *testing.T, server *s3server.Server) {
	store, data := open(t, server.URL("restart"), server.Config()), storetest.Data(24<<20)
	if err := store.Put(t.Context(), "large", data); err != nil {
		t.Fatal(err)
	}
	r, err := store.Get(t.Context(), "large", 5, objstore.ToEnd)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	server.Restart()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data[5:]) {
		t.Errorf("read %d bytes across a restart: %v", len(got), err)
	}
}
