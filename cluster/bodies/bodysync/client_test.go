package bodysync

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/mail"
)

func refAt(index uint64, length int) dump.ChunkRef {
	return dump.ChunkRef{Body: mail.NewID(index, 0), Len: length}
}

func TestFetchReportsEachChunk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t)
		source := net.add("n1")
		source.receive("a", 2, 9, 1, 300)
		delete(source.entries, 4)
		wrongChecksum := refAt(7, 300)
		wrongChecksum.HasChecksum = true
		refs := []dump.ChunkRef{refAt(2, 300), refAt(3, AnyLen), refAt(4, 300), refAt(1, 300), refAt(5, 301), wrongChecksum}
		got := make([]error, len(refs))
		err := net.client().Fetch(t.Context(), "n1", source.applied, refs, func(i int, data []byte, err error) error {
			if got[i] = err; (i < 2) != bytes.Equal(data, message("a", uint64(i+2), 300)) {
				t.Errorf("chunk %d is %.20q", i, data)
			}
			return nil
		})
		if want := []error{nil, nil, ErrUnreadable, ErrAbsent, ErrMismatch, ErrMismatch}; err != nil || !slices.Equal(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	})
}

func TestFetchIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t)
		net.add("n1").receive("a", 2, 9, 1, 300)
		net.add("old").mux = http.NewServeMux()
		for _, c := range []struct {
			node string
			at   Position
			kind mail.Kind
			text string
		}{
			{"n1", Position{10, 1}, mail.Conflict, "not yet entry 10"},
			{"n1", Position{8, 2}, mail.Conflict, "another branch"},
			{"old", Position{}, mail.NotFound, "older build"},
		} {
			err := net.client().Fetch(t.Context(), c.node, c.at, []dump.ChunkRef{refAt(2, 300)}, func(int, []byte, error) error { return errors.New("sent") })
			if mail.KindOf(err) != c.kind || !strings.Contains(err.Error(), c.text) {
				t.Errorf("%+v: %v", c, err)
			}
		}
	})
}

func TestFetchOverABadLine(t *testing.T) {
	lines := map[string]struct {
		read func(ctx context.Context, r io.Reader, p []byte) (int, error)
		want string
	}{
		"slow": {func(ctx context.Context, r io.Reader, p []byte) (int, error) {
			if time.Sleep(stallTimeout / 2); ctx.Err() != nil {
				return 0, context.Cause(ctx)
			}
			return r.Read(p[:1])
		}, ""},
		"stalled": {func(ctx context.Context, _ io.Reader, _ []byte) (int, error) {
			<-ctx.Done()
			return 0, context.Cause(ctx)
		}, "no data received"},
		"corrupting": {func(_ context.Context, r io.Reader, p []byte) (int, error) {
			n, err := r.Read(p)
			if n > frameBytes {
				p[n-1]++
			}
			return n, err
		}, "checksum mismatch"},
	}
	for name, line := range lines {
		synctest.Test(t, func(t *testing.T) {
			net := newNetwork(t)
			net.add("n1").receive("a", 2, 2, 1, 300)
			net.wrap = func(req *http.Request, r io.Reader) io.Reader {
				return readerFunc(func(p []byte) (int, error) { return line.read(req.Context(), r, p) })
			}
			received := false
			err := net.client().Fetch(t.Context(), "n1", Position{}, []dump.ChunkRef{refAt(2, 300)}, func(_ int, _ []byte, err error) error {
				received = true
				return err
			})
			if received != (line.want == "") || received != (err == nil) || err != nil && !strings.Contains(err.Error(), line.want) {
				t.Errorf("%s: received %t, %v", name, received, err)
			}
		})
	}
}

func FuzzDecodePage(f *testing.F) {
	refs := []dump.ChunkRef{refAt(2, 300), {Body: mail.NewID(2, 0), N: 1, Len: 5, Checksum: 7, HasChecksum: true}}
	f.Add(append([]byte("{\"more\":true}\n"), packRefs(refs)...))
	f.Fuzz(func(t *testing.T, data []byte) {
		p, err := decodePage(data, listRequest{})
		if err != nil {
			return
		}
		if again, err := unpackRefs(packRefs(p.refs), maxPageChunks); err != nil || !slices.Equal(again, p.refs) {
			t.Errorf("%+v became %+v, %v", p.refs, again, err)
		}
	})
}

func FuzzReadFrames(f *testing.F) {
	valid := append(frame{length: 4, checksum: checksumOf([]byte("mail"))}.appendTo(nil), "mail"...)
	f.Add(frame{status: statusAbsent, ordinal: 1}.appendTo(valid))
	f.Fuzz(func(t *testing.T, response []byte) {
		refs := []dump.ChunkRef{refAt(2, 4), refAt(3, 1)}
		calls := make([]int, len(refs))
		err := readFrames(bytes.NewReader(response), refs, true, func(f frame, data []byte, err error) error {
			if calls[f.ordinal]++; err == nil && !refs[f.ordinal].Matches(data) {
				t.Errorf("accepted %q", data)
			}
			return nil
		})
		if err == nil && !slices.Equal(calls, []int{1, 1}) {
			t.Errorf("calls per chunk: %v", calls)
		}
	})
}
