package pack

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/storetest"
)

var (
	testID = ID{1, 2, 3}
	keys   = map[string]*Key{"plain": nil, "encrypted": {4, 5, 6}}
)

// oneObject is a store that has the same content under every name, and counts the reads.
type oneObject struct {
	objstore.Store
	data            []byte
	err             error // ends each read
	requests, bytes int
}

func (s *oneObject) String() string { return "test" }

func (s *oneObject) Get(_ context.Context, _ string, offset, length int64) (io.ReadCloser, error) {
	s.requests++
	s.bytes += int(length)
	r := io.Reader(io.NewSectionReader(bytes.NewReader(s.data), offset, length))
	if s.err != nil {
		r = io.MultiReader(r, iotest.ErrReader(s.err))
	}
	return io.NopCloser(r), nil
}

func readerOf(pack []byte, key *Key) *Reader {
	return NewReader(&oneObject{data: pack}, "object", testID, key)
}

func build(t testing.TB, key *Key, chunks ...[]byte) (pack []byte, entries []Entry) {
	t.Helper()
	w := NewWriter(testID, key)
	for i, data := range chunks {
		name := fmt.Appendf(nil, "name%d", i)
		loc, err := w.Add(name, data)
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, Entry{name, loc, len(data)})
	}
	bound := w.Len()
	if pack = w.Finish(); len(pack) > bound {
		t.Errorf("the pack has %d bytes, but Len was %d", len(pack), bound)
	}
	return pack, entries
}

func smallChunks() [][]byte {
	return [][]byte{[]byte("Subject: one\r\n"), {}, bytes.Repeat([]byte("compressible "), 40), []byte("Subject: two\r\n")}
}

func attachment(n int) []byte {
	var b []byte
	for line := range slices.Chunk(storetest.Data(n*3/4), 57) {
		b = append(base64.StdEncoding.AppendEncode(b, line), "\r\n"...)
	}
	return b[:n]
}

func checkPack(t *testing.T, pack []byte, key *Key, chunks [][]byte) []Entry {
	t.Helper()
	r := readerOf(pack, key)
	entries, err := r.Contents(t.Context(), int64(len(pack)))
	if err = errors.Join(err, Verify(bytes.NewReader(pack), testID, int64(len(pack)))); err != nil || len(entries) != len(chunks) {
		t.Fatalf("%d entries: %v", len(entries), err)
	}
	for i, e := range entries {
		if data, err := r.Read(t.Context(), fmt.Appendf(nil, "name%d", i), e.Location); err != nil || !bytes.Equal(data, chunks[i]) || e.Len != len(data) {
			t.Errorf("chunk %d has %d bytes: %v", i, len(data), err)
		}
	}
	return entries
}

func TestRoundTrip(t *testing.T) {
	chunks := append(smallChunks(), storetest.Data(240<<10), attachment(240<<10), make([]byte, MaxChunkSize))
	for _, key := range keys {
		pack, entries := build(t, key, chunks...)
		if got := checkPack(t, pack, key, chunks); fmt.Sprint(got) != fmt.Sprint(entries) {
			t.Errorf("the table of contents is %v, want %v", got, entries)
		}
		if random, base64 := entries[4], entries[5]; int(random.Size) != random.Len+recordOverhead || int(base64.Size) > base64.Len*4/5 {
			t.Errorf("random data takes %d bytes and base64 %d", random.Size, base64.Size)
		}
		if key != nil && (bytes.Contains(pack, []byte("Subject")) || bytes.Contains(pack, []byte("name0"))) {
			t.Error("an encrypted pack contains plaintext")
		}
		empty, _ := build(t, key)
		checkPack(t, empty, key, nil)
	}
}

// The golden files stand for packs in existing repositories, and must never change. The writer is compared only up to
// the first compressed record, because the output of zstd depends on its version.
func TestGoldenFormat(t *testing.T) {
	for name, key := range keys {
		text, err := os.ReadFile("testdata/" + name + ".golden")
		if err != nil {
			t.Fatal(err)
		}
		golden, _ := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
		end := checkPack(t, golden, key, smallChunks())[2].Offset
		if pack, _ := build(t, key, smallChunks()...); !bytes.Equal(pack[:end], golden[:end]) {
			t.Errorf("the %s pack starts with %x", name, pack[:end])
		}
	}
}

// damaged returns the indexes of the chunks that ReadMany reports as corrupt.
func damaged(t *testing.T, r *Reader, entries []Entry) (indexes []int) {
	t.Helper()
	err := r.ReadMany(t.Context(), entries, func(i int, _ []byte, err error) error {
		if errors.Is(err, ErrCorrupt) {
			indexes, err = append(indexes, i), nil
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return indexes
}

func TestDamageIsFoundAndAffectsOnlyItsChunks(t *testing.T) {
	for _, key := range keys {
		pack, entries := build(t, key, smallChunks()...)
		for at := range pack {
			flipped := slices.Clone(pack)
			flipped[at] ^= 2
			var containing, following []int
			for i, e := range entries {
				if int64(at) < e.end() {
					if following = append(following, i); at >= int(e.Offset) {
						containing = append(containing, i)
					}
				}
			}
			for _, c := range []struct {
				pack []byte
				want []int
			}{{flipped, containing}, {pack[:at], following}, {slices.Concat(pack, pack[at:]), nil}} {
				err := Verify(bytes.NewReader(c.pack), testID, int64(len(pack)))
				if got := damaged(t, readerOf(c.pack, key), entries); !errors.Is(err, ErrCorrupt) || !slices.Equal(got, c.want) {
					t.Fatalf("damage at %d affects %v, want %v; Verify: %v", at, got, c.want, err)
				}
			}
		}
	}
}

func TestRecordsAreBoundToTheirChunkPackAndKey(t *testing.T) {
	for name, key := range keys {
		pack, entries := build(t, key, []byte("mail for A"), []byte("mail for B"))
		a, b := entries[0], entries[1]
		swapped := slices.Concat(pack[:a.Offset], pack[b.Offset:b.end()], pack[a.Offset:a.end()], pack[b.end():])
		for i, c := range []struct {
			reader *Reader
			entry  Entry
		}{
			{readerOf(pack, key), Entry{Name: a.Name, Location: b.Location}},
			{readerOf(pack, key), Entry{Name: a.Name, Location: Location{a.Offset, 1<<32 - 1}}},
			{readerOf(swapped, key), Entry{Name: a.Name, Location: b.Location}},
			{readerOf(pack, &Key{9}), a},
			{NewReader(&oneObject{data: pack}, "object", ID{9}, key), a},
		} {
			if data, err := c.reader.Read(t.Context(), c.entry.Name, c.entry.Location); !errors.Is(err, ErrCorrupt) || data != nil {
				t.Errorf("%s, case %d: got %q, %v", name, i, data, err)
			}
		}
		size := int64(len(pack))
		if !errors.Is(Verify(bytes.NewReader(swapped), testID, size), ErrCorrupt) || !errors.Is(Verify(bytes.NewReader(pack), ID{9}, size), ErrCorrupt) {
			t.Errorf("%s: Verify accepts swapped records or another pack", name)
		}
		if _, err := readerOf(pack, nil).Read(t.Context(), a.Name, a.Location); key != nil && !errors.Is(err, ErrNoKey) {
			t.Errorf("without the key: %v", err)
		}
	}
}

func TestNewerFormatIsRefused(t *testing.T) {
	pack, entries := build(t, nil, []byte("x"))
	record := pack[entries[0].Offset:entries[0].end()]
	pack[len(magic)]++
	record[4] |= 0x80
	binary.BigEndian.PutUint32(record[len(record)-4:], checksum(record[:len(record)-4]))
	binary.BigEndian.PutUint32(pack[len(pack)-4:], crc32.ChecksumIEEE(pack[:len(pack)-4]))
	_, readErr := readerOf(pack, nil).Read(t.Context(), entries[0].Name, entries[0].Location)
	if err := Verify(bytes.NewReader(pack), testID, int64(len(pack))); !errors.Is(err, ErrVersion) || !errors.Is(readErr, ErrVersion) {
		t.Errorf("Verify: %v; Read: %v", err, readErr)
	}
}

func TestReadManyCoalescesNeighbors(t *testing.T) {
	var chunks [][]byte
	for i := range 20 {
		chunks = append(chunks, storetest.Data(1000+i))
	}
	pack, all := build(t, keys["encrypted"], chunks...)
	for _, c := range []struct {
		wanted   []int
		requests int
	}{{nil, 0}, {[]int{3, 1, 2, 0}, 1}, {[]int{0, 2, 4, 6}, 1}, {[]int{0, 1, 10, 19}, 3}, {[]int{5, 5}, 2}} {
		var entries []Entry
		for _, n := range c.wanted {
			entries = append(entries, all[n])
		}
		store, got := &oneObject{data: pack}, make([][]byte, len(entries))
		err := NewReader(store, "object", testID, keys["encrypted"]).ReadMany(t.Context(), entries, func(i int, data []byte, err error) error {
			got[i] = data
			return err
		})
		same := slices.EqualFunc(got, c.wanted, func(data []byte, n int) bool { return bytes.Equal(data, chunks[n]) })
		if err != nil || !same || store.requests != c.requests || store.bytes > 2*1050*len(entries) {
			t.Errorf("%v: %d requests for %d bytes, correct data: %v, %v", c.wanted, store.requests, store.bytes, same, err)
		}
	}
}

func TestStoreErrorsAreNotDamage(t *testing.T) {
	pack, entries := build(t, nil, smallChunks()...)
	for kind, wantCalls := range map[error]int{objstore.ErrUnreachable: 1, objstore.ErrNotFound: len(entries)} {
		store, calls := &oneObject{data: pack[:entries[1].Offset+1], err: kind}, 0
		err := NewReader(store, "object", testID, nil).ReadMany(t.Context(), entries, func(i int, _ []byte, err error) error {
			if calls++; i > 0 && err != kind {
				t.Errorf("chunk %d: %v", i, err)
			}
			return nil
		})
		if calls != wantCalls || (err == nil) != (kind == objstore.ErrNotFound) {
			t.Errorf("%v: %d calls, %v", kind, calls, err)
		}
		body, _ := store.Get(t.Context(), "object", 0, int64(len(pack)))
		if err := Verify(body, testID, int64(len(pack))); err != kind {
			t.Errorf("Verify: got %v, want %v", err, kind)
		}
	}
}

func TestWriterLimits(t *testing.T) {
	w, name := NewWriter(ID{9}, nil), []byte("n")
	refuses := func(what string, name, data []byte) {
		t.Helper()
		if _, err := w.Add(name, data); err == nil {
			t.Errorf("Add accepts %s", what)
		}
	}
	refuses("an empty name", nil, nil)
	refuses("a long name", make([]byte, MaxNameLength+1), nil)
	refuses("a large chunk", name, make([]byte, MaxChunkSize+1))
	for !w.Full() {
		if _, err := w.Add(name, nil); err != nil {
			t.Fatal(err)
		}
	}
	refuses("too many chunks", name, nil)
	w.Reset(testID)
	checkPack(t, w.Finish(), nil, nil)
	refuses("a chunk after Finish", name, nil)
}

func FuzzPack(f *testing.F) {
	pack, entries := build(f, nil, smallChunks()...)
	f.Add(pack, uint16(0))
	f.Add(pack[entries[2].Offset+recordHeaderSize:entries[2].end()-tagSize-checksumSize], uint16(entries[2].Len))
	f.Add([]byte("\x01n\x00\x00\x00\x1d\x00\x00\x00\x00"), uint16(headerSize+recordOverhead))
	f.Fuzz(func(t *testing.T, data []byte, n uint16) {
		_ = Verify(bytes.NewReader(data), testID, int64(len(data)))
		r := readerOf(data, nil)
		entries, _ := r.Contents(t.Context(), int64(len(data)))
		_ = r.ReadMany(t.Context(), entries, func(int, []byte, error) error { return nil })

		// Checksums keep random input from the inner parsers, so they get it directly.
		if entries, err := parseContents(data, uint32(n)); err == nil && len(entries) > 0 && entries[len(entries)-1].end() != int64(n) {
			t.Errorf("the records %v do not end at %d", entries, n)
		}
		record := r.sealer.appendRecord(nil, nil, data, flagZstd, int(n))
		if chunk, err := r.sealer.open(new(decompressor), record, nil, 0); err == nil && len(chunk) != int(n) {
			t.Errorf("got %d bytes, want %d", len(chunk), n)
		}

		pack, _ := build(t, keys["encrypted"], data)
		checkPack(t, pack, keys["encrypted"], [][]byte{data})
	})
}

func BenchmarkWriter(b *testing.B) {
	text, _ := os.ReadFile("pack_test.go")
	for name, data := range map[string][]byte{"text": text, "base64": attachment(240 << 10), "base64-4k": attachment(4 << 10), "random": storetest.Data(240 << 10)} {
		b.Run(name, func(b *testing.B) {
			w := NewWriter(testID, keys["encrypted"])
			b.SetBytes(int64(len(data)))
			var loc Location
			for b.Loop() {
				if loc, _ = w.Add([]byte("name"), data); w.Full() {
					w.Finish()
					w.Reset(testID)
				}
			}
			b.ReportMetric(float64(loc.Size)/float64(len(data)), "ratio")
		})
	}
}
