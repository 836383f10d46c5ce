package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/storetest"
)

func memStore() objstore.Store { return objstore.NewDir(host.MemFS(vfs.NewMem()), "/repo") }

// direct connects a client to s without a network.
func direct(s *Store) Exchange {
	return func(ctx context.Context, request []byte) (io.ReadCloser, error) {
		r, w := io.Pipe()
		stop := context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })
		go func() {
			s.Exchange(ctx, bytes.NewReader(request), w)
			w.Close()
			stop()
		}()
		return r, nil
	}
}

// serve runs Serve until the test ends, and returns a function that waits for its result.
func serve(ctx context.Context, t *testing.T, s *Store, local objstore.Store, exchange Exchange) func() error {
	done := make(chan error, 1)
	go func() { done <- Serve(ctx, local, exchange) }()
	result := sync.OnceValue(func() error { return <-done })
	t.Cleanup(func() {
		s.Close()
		_ = result()
	})
	return result
}

// hookedStore calls a function before each put.
type hookedStore struct {
	objstore.Store
	hook func(context.Context) error
}

func (s hookedStore) Put(ctx context.Context, name string, data []byte) error {
	if err := s.hook(ctx); err != nil {
		return err
	}
	return s.Store.Put(ctx, name, data)
}

func TestConformanceOverHTTP(t *testing.T) {
	storetest.Run(t, func(t *testing.T) objstore.Store {
		s := NewStore("/repo", false)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			s.Exchange(r.Context(), http.MaxBytesReader(w, r.Body, MaxRequestSize), w)
		}))
		t.Cleanup(server.Close)
		result := serve(context.Background(), t, s, memStore(), func(ctx context.Context, request []byte) (io.ReadCloser, error) {
			req, _ := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, bytes.NewReader(request))
			resp, err := server.Client().Do(req)
			if err != nil {
				return nil, err
			}
			return resp.Body, nil
		})
		t.Cleanup(func() {
			s.Close()
			if err := result(); err != nil {
				t.Errorf("Serve after Close: %v", err)
			}
		})
		return s
	})
}

func TestSlowStoresAndReadersAreNotTimedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, data := NewStore("/repo", false), storetest.Data(4*pieceSize)
		var puts atomic.Int32
		serve(t.Context(), t, s, hookedStore{memStore(), func(ctx context.Context) error {
			puts.Add(1)
			return host.Sleep(ctx, 3*peerTimeout)
		}}, direct(s))
		time.Sleep(3 * peerTimeout)
		var writers sync.WaitGroup
		for range maxPuts + 2 {
			writers.Go(func() {
				if err := s.Put(t.Context(), "a", data); err != nil {
					t.Error(err)
				}
			})
		}
		if synctest.Wait(); puts.Load() != maxPuts {
			t.Errorf("%d puts run at once", puts.Load())
		}
		writers.Wait()
		r, err := s.Get(t.Context(), "a", 0, objstore.ToEnd)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		time.Sleep(3 * peerTimeout)
		if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read %d bytes: %v", len(got), err)
		}
	})
}

func TestDisconnectFailsOperationsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, local, start := NewStore("/repo", false), memStore(), time.Now()
		ctx, disconnect := context.WithCancel(t.Context())
		result := serve(ctx, t, s, hookedStore{local, func(context.Context) error {
			synctest.Wait()
			disconnect()
			return ctx.Err()
		}}, direct(s))
		_ = local.Put(ctx, "large", storetest.Data(4*pieceSize))
		r, err := s.Get(t.Context(), "large", 0, objstore.ToEnd)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		putErr := s.Put(t.Context(), "a", nil)
		_, readErr := io.ReadAll(r)
		for i, err := range []error{putErr, readErr, s.List(t.Context(), "", nil)} {
			if !errors.Is(err, objstore.ErrUnreachable) {
				t.Errorf("operation %d: %v", i, err)
			}
		}
		if err := result(); err == nil || time.Since(start) > 0 {
			t.Errorf("Serve returned %v after %v", err, time.Since(start))
		}
	})
}

func TestSilenceEndsBothSides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, start := NewStore("/repo", false), time.Now()
		result := serve(t.Context(), t, s, memStore(), func(ctx context.Context, _ []byte) (io.ReadCloser, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		if err := s.Put(t.Context(), "a", nil); !errors.Is(err, objstore.ErrUnreachable) || result() != errSilent || time.Since(start) != peerTimeout {
			t.Errorf("after %v: Put: %v; Serve: %v", time.Since(start), err, result())
		}
	})
}

func TestCanceledPutStoresNothingAndKeepsTheSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, local := NewStore("/repo", false), memStore()
		serve(t.Context(), t, s, local, func(ctx context.Context, request []byte) (io.ReadCloser, error) {
			defer time.Sleep(2 * time.Second) // the server's write blocks meanwhile
			return direct(s)(ctx, request)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := s.Put(ctx, "a", storetest.Data(pieceSize)); err != context.DeadlineExceeded {
			t.Errorf("Put: %v", err)
		}
		if _, err := s.Get(t.Context(), "a", 0, 1); !errors.Is(err, objstore.ErrNotFound) {
			t.Errorf("Get: %v", err)
		}
	})
}

func TestDamageInTransitIsDetected(t *testing.T) {
	damage := func(b []byte) []byte { return bytes.Replace(b, []byte("content"), []byte("CONTENT"), 1) }
	s, local := NewStore("/repo", false), memStore()
	serve(t.Context(), t, s, local, func(ctx context.Context, request []byte) (io.ReadCloser, error) {
		var reply bytes.Buffer
		s.Exchange(ctx, bytes.NewReader(damage(request)), &reply)
		return io.NopCloser(bytes.NewReader(damage(reply.Bytes()))), nil
	})
	_ = local.Put(t.Context(), "b", []byte("content"))
	putErr := s.Put(t.Context(), "a", []byte("content"))
	_, getErr := objstore.ReadAll(t.Context(), s, "b", 100)
	for i, err := range []error{putErr, getErr} {
		if !errors.Is(err, objstore.ErrUnreachable) || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("operation %d: %v", i, err)
		}
	}
}

func TestErrorsKeepTheirKindAndText(t *testing.T) {
	for _, kind := range errorKinds {
		s, local := NewStore("/repo", false), memStore()
		want := objstore.NewError(local, "write", "a", kind, errors.New("the cause"))
		serve(t.Context(), t, s, hookedStore{local, func(context.Context) error { return want }}, direct(s))
		if err := s.Put(t.Context(), "a", nil); !errors.Is(err, kind) || err.Error() != want.Error() {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestEitherSideCanForbidWrites(t *testing.T) {
	for _, byServer := range []bool{false, true} {
		s, local := NewStore("/repo", byServer), memStore()
		_ = local.Put(t.Context(), "a", []byte("old"))
		if !byServer {
			local = objstore.ReadOnly(local)
		}
		serve(t.Context(), t, s, local, direct(s))
		putErr, deleteErr := s.Put(t.Context(), "a", nil), s.Delete(t.Context(), "a")
		if data, err := objstore.ReadAll(t.Context(), s, "a", 10); string(data) != "old" || !errors.Is(putErr, objstore.ErrDenied) || !errors.Is(deleteErr, objstore.ErrDenied) {
			t.Errorf("Put: %v; Delete: %v; ReadAll: %q, %v", putErr, deleteErr, data, err)
		}
	}
}

// listingStore lists many objects, and validates nothing.
type listingStore struct {
	objstore.Store
	objects int
	err     error // ends the listing
}

func (s listingStore) List(_ context.Context, _ string, fn func(objstore.Object) error) error {
	for i := range s.objects {
		if err := fn(objstore.Object{Name: fmt.Sprintf("%0150d", i), Foreign: i%2 == 1}); err != nil {
			return err
		}
	}
	return s.err
}

func TestLongListingReportsALateError(t *testing.T) {
	s, foreign := NewStore("/repo", false), map[bool]int{}
	serve(t.Context(), t, s, listingStore{objects: 6000, err: objstore.ErrDenied}, direct(s))
	if err := s.List(t.Context(), "", func(o objstore.Object) error { foreign[o.Foreign]++; return nil }); !errors.Is(err, objstore.ErrDenied) || foreign[false] != 3000 || foreign[true] != 3000 {
		t.Errorf("listed %v: %v", foreign, err)
	}
	if err := s.List(t.Context(), "dir", nil); err == nil || !strings.Contains(err.Error(), "invalid listing") {
		t.Errorf("objects outside the directory: %v", err)
	}
}

// FuzzMessage passes a message to both sides. Neither may panic or hang, and the client may use only valid names.
func FuzzMessage(f *testing.F) {
	for _, messageType := range []string{typePoll, typeResult, typePut, typeGet, typeList, typeDelete} {
		for _, name := range []string{"a", "../a"} {
			f.Add(append(header{Type: messageType, ID: 1, Name: name, Length: 1, Checksum: crc32.ChecksumIEEE([]byte("x"))}.encode(), 'x'))
		}
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		synctest.Test(t, func(t *testing.T) {
			s := NewStore("/repo", false)
			defer s.Close()
			go s.List(t.Context(), "", func(objstore.Object) error { return nil })
			synctest.Wait()
			s.Exchange(t.Context(), bytes.NewReader(message), io.Discard)

			var replies atomic.Int32
			_ = Serve(t.Context(), nameChecker{memStore(), t}, func(context.Context, []byte) (io.ReadCloser, error) {
				if replies.Add(1) > 1 {
					time.Sleep(time.Second)
					return nil, io.ErrClosedPipe
				}
				return io.NopCloser(bytes.NewReader(message)), nil
			})
		})
	})
}

// nameChecker fails the test if it is asked to change an object with an invalid name.
type nameChecker struct {
	objstore.Store
	t *testing.T
}

func (s nameChecker) Put(ctx context.Context, name string, _ []byte) error {
	return s.Delete(ctx, name)
}

func (s nameChecker) Delete(_ context.Context, name string) error {
	if err := objstore.CheckName(name); err != nil {
		s.t.Error(err)
	}
	return nil
}
