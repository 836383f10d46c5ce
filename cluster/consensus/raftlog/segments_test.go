package raftlog

import (
	"bytes"
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

func newKeys(seed uint64) *atrest.Keys {
	k := atrest.New(rand.New(rand.NewPCG(seed, 1)))
	k.Rotate()
	return k
}

// randomBatches returns batches of entries that follow the index after. Entry sizes range from zero to more than
// the write buffer.
func randomBatches(rng *rand.Rand, after uint64, batches int) (all [][]*raft.Log) {
	random := rand.NewChaCha8([32]byte{byte(rng.Uint32())})
	for range batches {
		var batch []*raft.Log
		for range 1 + rng.IntN(4) {
			after++
			e := &raft.Log{Index: after, Term: rng.Uint64N(1 << 20), Type: raft.LogType(rng.IntN(2)), AppendedAt: time.Unix(rng.Int64N(2e9), 0).UTC()}
			e.Data = make([]byte, rng.IntN([]int{1, 100, 5000, 5000, 300 << 10, 300 << 10, writeBufferBytes * 3 / 2}[rng.IntN(7)]))
			random.Read(e.Data)
			batch = append(batch, e)
		}
		all = append(all, batch)
	}
	return all
}

func storeBatches(t *testing.T, log raft.LogStore, batches [][]*raft.Log) {
	t.Helper()
	for _, b := range batches {
		if err := log.StoreLogs(b); err != nil {
			t.Fatal(err)
		}
	}
}

func wantEntries(t *testing.T, reader string, get func(uint64, *raft.Log) error, batches [][]*raft.Log) {
	t.Helper()
	for _, want := range slices.Concat(batches...) {
		var got raft.Log
		if err := get(want.Index, &got); err != nil || got.Index != want.Index || got.Term != want.Term || got.Type != want.Type ||
			!bytes.Equal(got.Data, want.Data) || !got.AppendedAt.Equal(want.AppendedAt) {
			t.Fatalf("%s: entry %d of %d bytes is read as entry %d of %d: %v", reader, want.Index, len(want.Data), got.Index, len(got.Data), err)
		}
	}
}

// Older builds use raft-wal's own reader and writer, so an unencrypted log must survive upgrades.
func TestALogInClearIsWrittenAndReadInTurnWithRaftWal(t *testing.T) {
	tier.LongUnderRace(t)
	rng := rand.New(rand.NewPCG(1, 1))
	f := newFixtureWith(t, nil, 4<<20)
	var all [][]*raft.Log
	appendBatches := func(log raft.LogStore) {
		last, _ := log.LastIndex()
		next := randomBatches(rng, last, 6)
		storeBatches(t, log, next)
		all = append(all, next...)
	}
	for range 3 {
		appendBatches(f.log)
		wantEntries(t, "this build", f.log.GetLog, all)
		f = f.crash()
		if log, err := Check(f.files(), nil, "log", 0, false); err != nil {
			t.Fatal(err)
		} else if _, err := log.Repair(); err != nil {
			t.Fatal(err)
		}
		old, err := wal.Open("log", wal.WithSegmentFiler(segment.NewFiler("log", walFS{f.files(), 4 << 20, nil})), wal.WithMetaStore(&metaFile{fs: f.files()}),
			wal.WithSegmentSize(4<<20), wal.WithLogger(hclog.NewNullLogger()))
		if err != nil {
			t.Fatal(err)
		}
		appendBatches(old)
		wantEntries(t, "raft-wal", old.GetLog, all)
		f = f.crash()
		f.open()
	}
	wantEntries(t, "this build", f.log.GetLog, all)
	if len(f.segments()) < 3 {
		t.Errorf("only %d segments", len(f.segments()))
	}
}

func TestALargeBatchEndsWithABlockOfTheDisk(t *testing.T) {
	f := newFixtureWith(t, newKeys(1), MaxSegmentBytes)
	for i := range 20 {
		f.add(1)
		f.synced++
		storeBatches(t, f.log, [][]*raft.Log{{{Index: f.synced, Data: make([]byte, host.MinDirectWrite+i*517)}}})
		var e raft.Log
		if end := f.log.BytesByKey()[1]; end%host.BlockSize != 0 || f.log.GetLog(f.synced, &e) != nil || e.Extensions != nil {
			t.Fatalf("it ends at %d, and is read with %d bytes of extensions", end, len(e.Extensions))
		}
	}
}

// Encryption is enabled and then the key is rotated, with a crash after each step.
func TestEachSegmentHasOneKeyAndAllAreRead(t *testing.T) {
	tier.LongUnderRace(t)
	rng := rand.New(rand.NewPCG(2, 2))
	keys := atrest.New(rng)
	f := newFixtureWith(t, keys, 16<<20)
	var all [][]*raft.Log
	for key := range uint32(3) {
		last, _ := f.log.LastIndex()
		next := randomBatches(rng, last, 5)
		storeBatches(t, f.log, next)
		all = append(all, next...)
		f = f.crash()
		f.open()
		if used := f.log.BytesByKey(); len(used) != int(key)+1 || used[key] == 0 {
			t.Fatalf("with key %d these are in use: %v", key, used)
		}
		wantEntries(t, "the node", f.log.GetLog, all)
		checked, err := Check(f.files(), keys, "log", 0, true)
		if err != nil {
			t.Fatal(err)
		}
		wantEntries(t, "verify", checked.GetLog, all)
		var segments [][]byte
		for _, name := range f.segments() {
			segments = append(segments, f.read(name))
		}
		for _, e := range slices.Concat(next[1:]...) { // the first batch seals the segment that uses the previous key
			found := func(data []byte) bool { return bytes.Contains(data, e.Data[:32]) }
			if len(e.Data) >= 32 && slices.ContainsFunc(segments, found) != (key == 0) {
				t.Fatalf("key %d, entry %d: in clear where it should not be, or not where it should", key, e.Index)
			}
		}
		keys.Rotate()
	}
	full, _ := f.log.SealedSegments()
	last := slices.IndexFunc(full, func(seg types.SegmentInfo) bool { key, _ := f.log.SegmentKey(seg); return key == 1 })
	if err := f.log.TruncateFront(full[last-1].MaxIndex); err != nil {
		t.Fatal(err)
	}
	if used := slices.Sorted(maps.Keys(f.log.BytesByKey())); !slices.Equal(used, []uint32{1, 2}) {
		t.Errorf("after what was in clear is cut off, keys %v are in use", used)
	}
}

// With the wrong key, entries would decrypt to garbage and be replicated to other nodes.
func TestALogIsNotOpenedWithoutItsKey(t *testing.T) {
	f := newFixtureWith(t, newKeys(1), 32<<10)
	f.fill(rand.New(rand.NewPCG(1, 1)))
	for want, keys := range map[string]*atrest.Keys{"data key 1": nil, "another log": newKeys(2)} {
		c := f.crash()
		c.keys = keys
		if err := c.tryOpen(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q: %v", want, err)
		}
	}
}

// A torn tail is rewritten at the same offset. Reusing the key stream there would leak both plaintexts.
func TestTheSameEntryAtTheSamePlaceIsEncryptedAnew(t *testing.T) {
	f := newFixtureWith(t, newKeys(1), 32<<10)
	f.add(1)
	reopened := f.crash()
	reopened.open()
	var ciphertexts [2][]byte
	for i, f := range []*fixture{f, reopened} {
		storeBatches(t, f.log, [][]*raft.Log{{{Index: 2, Data: make([]byte, 1000)}}})
		file := f.read(f.segments()[0])
		ciphertexts[i] = file[len(file)-600:][:100]
	}
	if bytes.Equal(ciphertexts[0], ciphertexts[1]) {
		t.Error("the same bytes were written")
	}
}

func TestOneDamagedByteOfAnEncryptedEntrySpoilsNoOther(t *testing.T) {
	f := newFixtureWith(t, newKeys(1), 32<<10)
	storeBatches(t, f.log, [][]*raft.Log{{{Index: 1, Data: make([]byte, 1000)}}})
	file, _ := f.fs.OpenReadWrite(f.segments()[0], writeCategory)
	file.WriteAt([]byte{^f.read(f.segments()[0])[500]}, 500)
	var e raft.Log
	if err := f.log.GetLog(1, &e); err != nil || bytes.Count(e.Data, []byte{0}) != 999 {
		t.Errorf("%d bytes of 1000 are good: %v", bytes.Count(e.Data, []byte{0}), err)
	}
}

func TestSegmentsAreReadWhileTheyFill(t *testing.T) {
	f := newFixtureWith(t, newKeys(1), 32<<10)
	f.add(1)
	var done atomic.Bool
	var readers sync.WaitGroup
	for range 3 {
		readers.Go(func() {
			for n := uint64(0); !done.Load(); n++ {
				last, _ := f.log.LastIndex()
				var e raft.Log
				if i := last - n%min(last, 20); f.log.GetLog(i, &e) != nil || !bytes.Equal(e.Data, entryData(i)) {
					t.Errorf("entry %d of %d is not read while others are written", i, last)
					return
				}
			}
		})
	}
	f.fill(rand.New(rand.NewPCG(1, 1)))
	done.Store(true)
	readers.Wait()
}

// raft-wal may close a segment during a read, and may hand a closed segment to a new reader.
func TestASegmentIsClosedByItsLastReader(t *testing.T) {
	file := &closeCounter{}
	r := newReader(file, types.SegmentInfo{}, layout{}, new(sync.Pool))
	if !r.Acquire() {
		t.Fatal("an open segment cannot be read")
	}
	if err := errors.Join(r.Close(), r.Close()); err != nil || file.closes != 0 {
		t.Errorf("closed %d times while it is read: %v", file.closes, err)
	}
	r.Release()
	if _, err := r.GetLog(1); !errors.Is(err, os.ErrClosed) || file.closes != 1 || r.Acquire() {
		t.Errorf("closed %d times; an entry is read with %v", file.closes, err)
	}
}

type closeCounter struct {
	vfs.File
	closes int
}

func (c *closeCounter) Close() error { c.closes++; return nil }

// FuzzEntry checks that no stored bytes that decrypt accepts can crash raft-wal's decoder.
func FuzzEntry(f *testing.F) {
	var b bytes.Buffer
	new(wal.BinaryCodec).Encode(&raft.Log{Index: 300, Data: []byte("text"), Extensions: make([]byte, 20)}, &b)
	f.Add(b.Bytes(), true)
	f.Add(bytes.Repeat([]byte{0xff}, 12), false)
	keys := newKeys(1)
	f.Fuzz(func(t *testing.T, entry []byte, encrypted bool) {
		l := &segmentCipher{}
		if encrypted {
			l, _ = newSegmentCipher(keys, 1, types.SegmentInfo{})
		}
		if plain, err := l.decrypt(bytes.Clone(entry)); err == nil {
			var e raft.Log
			if new(wal.BinaryCodec).Decode(plain, &e); e.Extensions != nil {
				t.Errorf("it has extensions: %x", e.Extensions)
			}
		}
	})
}

func TestAnyPartOfAnEntryIsRead(t *testing.T) {
	for _, keys := range []*atrest.Keys{nil, newKeys(1)} {
		f := newFixtureWith(t, keys, 32<<10)
		rng := rand.New(rand.NewPCG(1, 1))
		var entries []*raft.Log
		for i := range uint64(200) {
			e := &raft.Log{Index: i + 1, Term: 1 << (i % 60), Data: make([]byte, 100+rng.IntN(3000))}
			rand.NewChaCha8([32]byte{byte(i)}).Read(e.Data)
			storeBatches(t, f.log, [][]*raft.Log{{e}})
			entries = append(entries, e)
		}
		for _, e := range entries {
			offset := rng.IntN(len(e.Data))
			part := make([]byte, 1+rng.IntN(len(e.Data)-offset))
			if err := f.log.ReadPart(e.Index, int64(offset), part); err != nil || !bytes.HasPrefix(e.Data[offset:], part) {
				t.Fatalf("entry %d, offset %d, encrypted %t: wrong data, or error %v", e.Index, offset, keys != nil, err)
			}
		}
		if f.log.ReadPart(201, 0, make([]byte, 1)) == nil {
			t.Error("an entry beyond the end was read")
		}
	}
}
