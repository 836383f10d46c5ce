// Package storetest is the conformance test for implementations of objstore.Store.
package storetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"bsmtpd/host/objstore"
)

// Run tests a store. open returns an empty one for each subtest.
func Run(t *testing.T, open func(t *testing.T) objstore.Store) {
	for _, test := range []struct {
		name string
		run  func(*testing.T, objstore.Store)
	}{
		{"PutAndGet", putAndGet}, {"Ranges", ranges}, {"MissingObjects", missingObjects}, {"List", list},
		{"DeleteWhileListing", deleteWhileListing}, {"InvalidArguments", invalidArguments}, {"Cancellation", cancellation},
		{"ReplacementIsAtomic", replacementIsAtomic}, {"AbandonedReaders", abandonedReaders},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, open(t)) })
	}
}

// Data returns n incompressible bytes that depend only on n.
func Data(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n), byte(n >> 8), byte(n >> 16)}).Read(data)
	return data
}

func put(t *testing.T, s objstore.Store, name string, data []byte) {
	t.Helper()
	if err := s.Put(t.Context(), name, data); err != nil {
		t.Fatal(err)
	}
}

func get(ctx context.Context, s objstore.Store, name string, offset, length int64) ([]byte, error) {
	r, err := s.Get(ctx, name, offset, length)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

// listing returns the sorted names and sizes below dir.
func listing(t *testing.T, s objstore.Store, dir string) string {
	t.Helper()
	var objects []string
	err := s.List(t.Context(), dir, func(o objstore.Object) error {
		if o.Modified.IsZero() && o.Size > 0 { // Pebble's in-memory file system sets it only on a write
			t.Errorf("%s has no modification time", o.Name)
		}
		objects = append(objects, fmt.Sprintf("%s:%d", o.Name, o.Size))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(objects)
	return strings.Join(objects, " ")
}

func putAndGet(t *testing.T, s objstore.Store) {
	for _, name := range []string{"top", "a/b/c/d/e/f.x_y-0", strings.Repeat("n", objstore.MaxNameLength)} {
		for _, size := range []int{1<<20 + 1, 0, 512 << 10, 1} {
			data := Data(size)
			put(t, s, name, data)
			if !bytes.Equal(data, Data(size)) {
				t.Errorf("Put modified its %d bytes", size)
			}
			clear(data)
			if got, err := objstore.ReadAll(t.Context(), s, name, int64(size)); err != nil || !bytes.Equal(got, Data(size)) {
				t.Errorf("%s: put %d bytes, got %d: %v", name, size, len(got), err)
			}
		}
	}
	if _, err := objstore.ReadAll(t.Context(), s, "top", 0); !errors.Is(err, objstore.ErrInvalid) {
		t.Errorf("ReadAll above its limit: %v", err)
	}
}

func ranges(t *testing.T, s objstore.Store) {
	for _, size := range []int64{0, 700 << 10} {
		data := Data(int(size))
		put(t, s, "object", data)
		for _, offset := range []int64{0, 1, max(size-1, 0), size, size + 5} {
			for _, length := range []int64{objstore.ToEnd, 0, 1, 600 << 10, 1 << 40} {
				want := data[min(offset, size):]
				if length >= 0 {
					want = want[:min(length, int64(len(want)))]
				}
				if got, err := get(t.Context(), s, "object", offset, length); err != nil || !bytes.Equal(got, want) {
					t.Errorf("%d bytes at %d of %d: got %d, want %d: %v", length, offset, size, len(got), len(want), err)
				}
			}
		}
		if err := objstore.ReadAt(t.Context(), s, "object", make([]byte, 2), max(size-1, 0)); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("ReadAt past the end: %v", err)
		}
	}
}

func missingObjects(t *testing.T, s objstore.Store) {
	check := func(names ...string) {
		t.Helper()
		for _, name := range names {
			for _, length := range []int64{objstore.ToEnd, 0, 1} {
				_, err := s.Get(t.Context(), name, 0, length)
				if !errors.Is(err, objstore.ErrNotFound) {
					t.Errorf("Get(%s, 0, %d): %v", name, length, err)
				} else if !strings.Contains(err.Error(), s.String()+"/"+name) { //textmatch: tests the text itself
					t.Errorf("Get(%s, 0, %d) does not name the object: %v", name, length, err)
				}
			}
			if err := s.Delete(t.Context(), name); err != nil {
				t.Error(err)
			}
		}
	}
	check("dir/object")
	put(t, s, "dir/object", Data(1))
	check("other", "dir", "dir/other", "other/object")
	if got := listing(t, s, ""); got != "dir/object:1" {
		t.Errorf("deleting missing objects left %q", got)
	}
	if err := s.Delete(t.Context(), "dir/object"); err != nil {
		t.Fatal(err)
	}
	check("dir/object")
}

func list(t *testing.T, s objstore.Store) {
	if got := listing(t, s, ""); got != "" {
		t.Errorf("an empty store lists %q", got)
	}
	for size, name := range []string{"a/1", "a/b/2", "ab/3", "top"} {
		put(t, s, name, Data(size))
	}
	for dir, want := range map[string]string{
		"": "a/1:0 a/b/2:1 ab/3:2 top:3", "a": "a/1:0 a/b/2:1", "a/": "a/1:0 a/b/2:1", "a/b": "a/b/2:1", "missing": "", "top": "",
	} {
		if got := listing(t, s, dir); got != want {
			t.Errorf("List(%q) = %q, want %q", dir, got, want)
		}
	}
	stop, calls := errors.New("stop"), 0
	if err := s.List(t.Context(), "", func(objstore.Object) error { calls++; return stop }); err != stop || calls != 1 {
		t.Errorf("after an error from the function: %d calls, %v", calls, err)
	}
}

func deleteWhileListing(t *testing.T, s objstore.Store) {
	for i := range 12 {
		put(t, s, fmt.Sprintf("packs/%d/%d", i%3, i), Data(i))
	}
	if err := s.List(t.Context(), "packs", func(o objstore.Object) error { return s.Delete(t.Context(), o.Name) }); err != nil {
		t.Fatal(err)
	}
	if got := listing(t, s, ""); got != "" {
		t.Errorf("%q remains", got)
	}
}

func invalidArguments(t *testing.T, s objstore.Store) {
	ctx := t.Context()
	for _, name := range []string{"/a", "a//b", "..", "a/../b", ".hidden", "A", "a b", `a\b`, "a\x00", "a?b", "é", "1/2/3/4/5/6/7", strings.Repeat("n", objstore.MaxNameLength+1)} {
		_, getErr := s.Get(ctx, name, 0, 1)
		for i, err := range []error{getErr, s.Put(ctx, name, nil), s.Delete(ctx, name), s.List(ctx, name, nil)} {
			if !errors.Is(err, objstore.ErrInvalid) {
				t.Errorf("operation %d on %q: %v", i, name, err)
			}
		}
	}
	for _, r := range [][2]int64{{-1, 1}, {0, -2}, {1<<63 - 1, 2}} {
		if _, err := s.Get(ctx, "a", r[0], r[1]); !errors.Is(err, objstore.ErrInvalid) {
			t.Errorf("range %v: %v", r, err)
		}
	}
	for _, name := range []string{"", "a/"} {
		if err := s.Put(ctx, name, nil); !errors.Is(err, objstore.ErrInvalid) {
			t.Errorf("Put(%q): %v", name, err)
		}
	}
}

// cancellation also checks that a canceled listing does not pass for a complete one, which would make a caller delete
// objects that are in use.
func cancellation(t *testing.T, s objstore.Store) {
	put(t, s, "a", Data(1))
	put(t, s, "b", Data(1))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	listErr := s.List(ctx, "", func(objstore.Object) error { cancel(); return nil })
	_, getErr := s.Get(ctx, "a", 0, 1)
	for i, err := range []error{listErr, getErr, s.Put(ctx, "c", nil), s.Delete(ctx, "a"), s.List(ctx, "missing", nil)} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("operation %d: %v", i, err)
		}
	}
	if got := listing(t, s, ""); got != "a:1 b:1" {
		t.Errorf("canceled operations left %q", got)
	}
}

func replacementIsAtomic(t *testing.T, s objstore.Store) {
	const size = 300 << 10
	put(t, s, "dir/object", Data(size))
	var workers sync.WaitGroup
	for i := range 6 {
		workers.Go(func() {
			for range 3 {
				err := s.Put(t.Context(), "dir/object", Data(size+i))
				got, getErr := get(t.Context(), s, "dir/object", 0, objstore.ToEnd)
				if err = errors.Join(err, getErr); err != nil || len(got) < size || !bytes.Equal(got, Data(len(got))) {
					t.Errorf("read %d bytes that match no write: %v", len(got), err)
				}
			}
		})
	}
	workers.Wait()
}

// abandonedReaders checks that open readers do not block other operations, and that Close frees their resources.
func abandonedReaders(t *testing.T, s objstore.Store) {
	put(t, s, "large", Data(1600<<10))
	for range 5 {
		var readers []io.ReadCloser
		for range 8 {
			r, err := s.Get(t.Context(), "large", 0, objstore.ToEnd)
			if err != nil {
				t.Fatal(err)
			}
			readers = append(readers, r)
		}
		put(t, s, "small", Data(1))
		for _, r := range readers {
			if err := r.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}
