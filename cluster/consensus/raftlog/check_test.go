package raftlog

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/host"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
)

// fixture is a log with small segments on an in-memory file system.
type fixture struct {
	t            *testing.T
	fs           *crashfs.FS
	log          *Log
	keys         *atrest.Keys
	segmentBytes int
	synced       uint64 // last acknowledged index
}

func newFixture(t *testing.T) *fixture {
	return newFixtureWith(t, nil, 32<<10)
}

func newFixtureWith(t *testing.T, keys *atrest.Keys, segment int) *fixture {
	f := &fixture{t: t, fs: crashfs.New(), keys: keys, segmentBytes: segment}
	f.fs.MkdirAll("log", 0o700)
	f.open()
	return f
}

func (f *fixture) files() host.FS { return host.MemFS(f.fs) }

func (f *fixture) open() {
	f.t.Helper()
	if err := f.tryOpen(); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) tryOpen() (err error) {
	log, err := Check(f.files(), f.keys, "log", 0, false)
	if err != nil {
		return err
	}
	if problems, _ := log.Problems(0); len(problems) > 0 {
		return fmt.Errorf("%s", strings.Join(problems, "; "))
	}
	if _, err := log.Repair(); err != nil {
		return err
	}
	stop := make(chan struct{})
	f.log, err = Open(Options{FS: f.files(), Keys: f.keys, Dir: "log", SegmentBytes: f.segmentBytes, LastIndex: log.Last(), SingleNode: true, Retrier: fulldisk.NewRetrier(slog.New(slog.DiscardHandler), stop, stop),
		Logger: hclog.NewNullLogger(), FatalError: func() error { return nil }, Fail: func(err error) { f.t.Error(err) }, OnStored: func(int, time.Duration) {}})
	return err
}

func entryData(index uint64) []byte {
	rng := rand.New(rand.NewPCG(index, 1))
	return bytes.Repeat([]byte{byte(index)}, rng.IntN(3000))
}

// add stores n entries as one batch.
func (f *fixture) add(n int) {
	f.t.Helper()
	var logs []*raft.Log
	for range n {
		f.synced++
		logs = append(logs, &raft.Log{Index: f.synced, Term: 2, Data: entryData(f.synced)})
	}
	if err := f.log.StoreLogs(logs); err != nil {
		f.t.Fatal(err)
	}
}

// fill stores about 150 entries, which span several segments.
func (f *fixture) fill(rng *rand.Rand) {
	for f.synced < 150 {
		f.add(1 + rng.IntN(4))
	}
}

// crash returns a fixture with a copy of the current disk, unaffected by raft-wal's later background work.
func (f *fixture) crash() *fixture {
	return &fixture{t: f.t, fs: f.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))}), synced: f.synced, keys: f.keys, segmentBytes: f.segmentBytes}
}

func (f *fixture) segments() []string {
	names, _ := f.fs.List("log")
	var out []string
	for _, n := range names {
		if strings.HasSuffix(n, Suffix) {
			out = append(out, path.Join("log", n))
		}
	}
	slices.Sort(out) // the in-memory file system lists files in arbitrary order
	return out
}

func (f *fixture) read(name string) []byte {
	data, err := host.ReadFile(f.fs, name, 1<<30)
	if err != nil {
		f.t.Fatal(err)
	}
	return data
}

func (f *fixture) write(name string, data []byte) {
	if err := host.WriteFile(f.fs, name, data); err != nil {
		f.t.Fatal(err)
	}
}

// checkIntact returns an error if an acknowledged entry is missing or altered.
func (f *fixture) checkIntact() error {
	last, err := f.log.LastIndex()
	if err != nil || last < f.synced {
		return fmt.Errorf("the log ends with entry %d of %d: %v", last, f.synced, err)
	}
	for i := uint64(1); i <= f.synced; i++ {
		var l raft.Log
		if err := f.log.GetLog(i, &l); err != nil {
			return fmt.Errorf("entry %d: %w", i, err)
		}
		if !bytes.Equal(l.Data, entryData(i)) {
			return fmt.Errorf("entry %d has changed", i)
		}
	}
	return nil
}

// After any damage to a segment, the log is either rejected or still has every synced entry.
func TestADamagedLogIsRefusedOrWhole(t *testing.T) {
	tier.LongUnderRace(t)
	rng := rand.New(rand.NewPCG(11, 12))
	f := newFixture(t)
	f.fill(rng)
	refused, torn := 0, 0
	for i := range 400 {
		crashed := f.crash()
		names := crashed.segments()
		name := names[rng.IntN(len(names))]
		if i%3 == 0 {
			name = names[len(names)-1]
		}
		data := crashed.read(name)
		used := len(bytes.TrimRight(data, "\x00"))
		if used == 0 {
			continue
		}
		off := rng.IntN(used)
		if i%4 == 0 {
			off = used - 1 - rng.IntN(min(used, 64))
		}
		damage := []string{"a bit", "a hole", "the end", "zeros to the end", "the whole file"}[rng.IntN(5)]
		switch damage {
		case "a bit":
			data[off] ^= 1 << rng.IntN(8)
		case "a hole":
			clear(data[off:min(len(data), off+512)])
		case "the end":
			data = data[:off]
		case "zeros to the end":
			clear(data[off:])
		}
		crashed.write(name, data)
		if damage == "the whole file" {
			crashed.fs.Remove(name)
		}
		if err := crashed.tryOpen(); err != nil {
			refused++
			continue
		}
		torn++
		if err := crashed.checkIntact(); err != nil {
			t.Fatalf("damage %d: %s of %s at %d of %d: %v", i, damage, name, off, used, err)
		}
	}
	if refused < 300 {
		t.Errorf("%d logs were refused, %d were whole", refused, torn)
	}
}

// An invalid batch followed by a valid one is reported as corruption even without the sync marker, which may lag
// after a power failure.
func TestABadBatchBeforeAGoodOneIsNoTornEnd(t *testing.T) {
	rng := rand.New(rand.NewPCG(13, 14))
	f := newFixture(t)
	f.add(3)
	before := len(bytes.TrimRight(f.read(f.segments()[0]), "\x00"))
	f.add(2)
	bad := len(bytes.TrimRight(f.read(f.segments()[0]), "\x00"))
	f.add(1)
	for i := range 300 {
		crashed := f.crash()
		crashed.fs.Remove("log/" + markerName)
		name := crashed.segments()[0]
		data := crashed.read(name)
		off := before + rng.IntN(bad-before)
		if i < bad-before && i < 40 {
			off = bad - 1 - i // also damage the commit frame
		}
		orig := data[off]
		if data[off] ^= 1 << rng.IntN(8); i%2 == 0 {
			data[off] = ^orig
		}
		crashed.write(name, data)
		if err := crashed.tryOpen(); err == nil {
			t.Fatalf("a changed byte at %d, between %d and %d, is not seen", off, before, bad)
		} else if !strings.Contains(err.Error(), "entries 4 to 5") && !strings.Contains(err.Error(), "entry 5") {
			t.Fatalf("a changed byte at %d: %v", off, err)
		}
	}
}

// A write torn at any offset by a power failure is not corruption, and the log accepts further entries.
func TestATornEndIsClearedAndTheLogGoesOn(t *testing.T) {
	f := newFixture(t)
	f.add(3)
	name := f.segments()[0]
	before := len(bytes.TrimRight(f.read(name), "\x00"))
	intact := f.crash()
	f.add(2)
	after := f.read(name)
	for off := before; off < len(bytes.TrimRight(after, "\x00")); off += 97 {
		for _, middle := range []bool{false, true} {
			crashed := &fixture{t: t, fs: intact.fs.CrashClone(vfs.CrashCloneCfg{}), synced: 3, keys: f.keys, segmentBytes: f.segmentBytes}
			data := bytes.Clone(after)
			if middle { // the blocks reached the disk out of order
				clear(data[before:off])
			} else {
				clear(data[off:])
			}
			crashed.write(name, data)
			crashed.open()
			if off > before {
				if err := crashed.checkIntact(); err != nil {
					t.Fatal(err)
				}
				if crashed.synced, _ = crashed.log.LastIndex(); crashed.synced != 3 {
					t.Fatalf("cut at %d: the log ends with entry %d", off, crashed.synced)
				}
			} else if crashed.synced, _ = crashed.log.LastIndex(); crashed.synced != 3 && !middle {
				t.Fatalf("the log ends with entry %d", crashed.synced)
			}
			crashed.add(1)
			crashed = crashed.crash()
			crashed.open()
			if err := crashed.checkIntact(); err != nil {
				t.Fatalf("after a cut at %d: %v", off, err)
			}
		}
	}
}

// A process is killed before its fsync. The next process reads the unsynced entries from the page cache, applies
// them and records them as synced. After a subsequent power failure, the log must not be shorter than the marker.
func TestWhatAKilledProcessDidNotSyncIsSyncedBeforeItIsBelieved(t *testing.T) {
	f := newFixture(t)
	f.add(3)
	name := f.segments()[0]
	before := len(bytes.TrimRight(f.read(name), "\x00"))
	killed := f.crash()
	f.add(2)
	after := bytes.TrimRight(f.read(name), "\x00")
	file, err := killed.fs.OpenReadWrite(name, writeCategory)
	if err == nil {
		_, err = file.WriteAt(after[before:], int64(before))
	}
	if err != nil {
		t.Fatal(err)
	}
	killed.open()
	if killed.synced, _ = killed.log.LastIndex(); killed.synced != 5 {
		t.Fatalf("the log ends with entry %d", killed.synced)
	}
	afterPowerLoss := &fixture{t: t, fs: killed.fs.CrashClone(vfs.CrashCloneCfg{}), synced: 5, keys: f.keys, segmentBytes: f.segmentBytes}
	afterPowerLoss.open()
	if err := afterPowerLoss.checkIntact(); err != nil {
		t.Error(err)
	}
}

// If the tail segment was full at the crash, the log continues in a new segment.
func TestALogGoesOnAfterASegmentWasFull(t *testing.T) {
	f := newFixture(t)
	meta := f.read("log/" + metaFileName)
	for len(f.segments()) == 1 {
		f.add(1)
		info := f.firstSegment()
		for checkSegment(f.files(), nil, "log", info, 0, false).indexOffset != 0 && len(f.segments()) == 1 {
			time.Sleep(time.Millisecond) // raft-wal creates the next segment in the background
		}
	}
	crashed := f.crash()
	crashed.write("log/"+metaFileName, meta)      // the meta file from before the segment was sealed
	for _, name := range crashed.segments()[1:] { // empty if the new directory entry was not yet on disk
		crashed.fs.Remove(name)
	}
	crashed.open()
	for range 50 {
		crashed.add(1)
	}
	if err := crashed.checkIntact(); err != nil {
		t.Error(err)
	}
}

// firstSegment returns the description of the first segment, marked as unsealed.
func (f *fixture) firstSegment() types.SegmentInfo {
	m := metaFile{fs: f.files()}
	state, err := m.Load("log")
	if err != nil {
		f.t.Fatal(err)
	}
	info := state.Segments[0]
	info.SealTime = time.Time{}
	return info
}

func TestMarkerRecordsLastSyncedIndex(t *testing.T) {
	f := newFixture(t)
	for i := range 10 {
		f.add(1)
		if n, problem, err := readMarker(f.files(), "log"); n != f.synced || problem != "" || err != nil {
			t.Fatalf("the mark says %d after %d: %q, %v", n, f.synced, problem, err)
		}
		if i == 4 {
			f = f.crash()
			f.open()
		}
	}
	if err := f.log.marker.rewind(4); err != nil {
		t.Fatal(err)
	}
	if n, _, _ := readMarker(f.files(), "log"); n != 4 {
		t.Errorf("the mark says %d after it was lowered to 4", n)
	}
	data := f.read("log/" + markerName)
	for off := 0; off < len(data); off += markerStride {
		data[off] ^= 1
	}
	f.write("log/"+markerName, data)
	if n, problem, err := readMarker(f.files(), "log"); n != 0 || problem == "" || err != nil {
		t.Errorf("a damaged mark says %d, %q, %v", n, problem, err)
	}
}

func TestADamagedMetaFileIsSeen(t *testing.T) {
	f := newFixture(t)
	f.fill(rand.New(rand.NewPCG(15, 16)))
	meta := f.read("log/" + metaFileName)
	for off := range meta {
		crashed := f.crash()
		data := bytes.Clone(meta)
		data[off] ^= 1 << (off % 8)
		crashed.write("log/"+metaFileName, data)
		if err := crashed.tryOpen(); err == nil {
			t.Fatalf("a changed bit in byte %d of %d is not seen", off, len(meta))
		}
	}
}
