package corruption

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/api/wire"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

var logins = []string{"jansen", "devries"}

// fixture is the data directory of a killed server. Its messages were all acknowledged, and are stored in four
// ways:
//   - entirely in the state store
//   - with the body in a retained Raft log segment
//   - with the records in the state store and the body in the Raft log
//   - only in the Raft log
type fixture struct {
	dir        string
	messages   []message
	flushedLen int64 // length of the newest segment when the state store was last flushed
}

var fixtureOnce sync.Once
var sharedFixture fixture

// loadFixture returns the fixture that all tests share, creating it on first use.
func loadFixture(t *testing.T) *fixture {
	t.Helper()
	fixtureOnce.Do(func() {
		sharedFixture.dir = filepath.Join(harness.Scratch(), "full")
		s := newServer(t, sharedFixture.dir)
		// Keep so little of the Raft log that it is truncated when the server stops. A segment that consists mostly
		// of queued mail is retained. The bodies in other segments are copied into the state store.
		s.Set(harness.Settings{"node.raft.retention_bytes": "256KiB"})
		s.Start()
		onlineAddr, stop := startCustomer(t)
		defer stop()
		for login, route := range map[string]string{logins[0]: "127.0.0.1:1", logins[1]: "127.0.0.1:1", "present": onlineAddr} {
			s.AddAccount(wire.Account{Login: mail.Login(login), Route: route})
		}
		sendQueued := func(n int) {
			var batch []message
			for range n {
				k := len(sharedFixture.messages) + len(batch)
				size := []int{300, 4_000, 20_000, 500_000}[k%4]
				switch {
				case k >= 140:
					size /= 5 // these messages must all fit into the active segment
				case k >= 40:
					size = 300 // filler, because Raft keeps the last entries of its log
				}
				batch = append(batch, message{logins[k%2], k, size})
			}
			s.send(batch...)
			sharedFixture.messages = append(sharedFixture.messages, batch...)
		}
		sendDelivered := func(n int) {
			for k := range n {
				s.send(message{"present", k, 400_000})
			}
		}
		sendDelivered(7) // fills most of the first segment
		sendQueued(40)
		sendDelivered(3) // completes the second segment
		s.WaitEmpty("present")
		sendQueued(100)
		s.Stop()
		sharedFixture.flushedLen = int64(len(readNewestSegment(t, sharedFixture.dir)))
		s.Start()
		sendQueued(50)
		s.Kill()
		removeFile(t, filepath.Join(sharedFixture.dir, "admin.sock")) // a socket cannot be copied
	})
	if len(sharedFixture.messages) != 190 {
		t.Fatal("the directory could not be filled")
	}
	return &sharedFixture
}

// newestSegment returns the path of the active Raft log segment.
func newestSegment(t testing.TB, dir string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "log", "*.wal"))
	if err != nil || len(names) == 0 {
		t.Fatal("no segment of the log", err)
	}
	return names[len(names)-1]
}

// readNewestSegment returns the contents of the active segment without trailing zero bytes.
func readNewestSegment(t testing.TB, dir string) []byte {
	t.Helper()
	b, err := os.ReadFile(newestSegment(t, dir))
	if err != nil {
		t.Fatal(err)
	}
	return bytes.TrimRight(b, "\x00")
}

// largestFile returns the path of the largest file in dir whose name contains substr. For "MANIFEST-", it returns
// the state store's current manifest instead.
func largestFile(t testing.TB, dir, substr string) string {
	t.Helper()
	names, _ := filepath.Glob(filepath.Join(dir, "*"+substr+"*"))
	if manifests, _ := filepath.Glob(filepath.Join(dir, "MANIFEST-*")); substr == "MANIFEST-" && len(manifests) > 0 {
		return manifests[len(manifests)-1]
	}
	var best string
	var size int64 = -1
	for _, n := range names {
		if info, err := os.Stat(n); err == nil && info.Size() > size {
			best, size = n, info.Size()
		}
	}
	if best == "" {
		t.Fatalf("no file *%s* in %s", substr, dir)
	}
	return best
}

func editFile(t testing.TB, name string, change func(b []byte) []byte) {
	t.Helper()
	b, err := os.ReadFile(name)
	if err == nil {
		err = os.WriteFile(name, change(b), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func flipBit(offset int64) func(b []byte) []byte {
	return func(b []byte) []byte { b[offset] ^= 0x20; return b }
}

func removeFile(t testing.TB, name string) {
	t.Helper()
	if err := os.Remove(name); err != nil {
		t.Fatal(err)
	}
}

// corruptRecord overwrites the value of the first record that has the key prefix with garbage.
func corruptRecord(t testing.TB, dir, prefix string) {
	t.Helper()
	db, err := kv.Open(filepath.Join(dir, "state"), kv.Options{FS: vfs.Default, MustExist: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var key []byte
	for k := range db.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
		key = bytes.Clone(k)
		break
	}
	if key == nil || err != nil {
		t.Fatalf("no row %s: %v", prefix, err)
	}
	b := db.Begin()
	b.Set(key, []byte{0xff, 0xee})
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	if err := db.Flush(); err != nil {
		t.Fatal(err)
	}
}

// The expected outcomes of starting a server on a damaged directory.
const (
	startsIntact   = "starts with everything"
	startsDamaged  = "starts, and verify says what cannot be read"
	refusesToStart = "refuses to start"
)

const damagedRows = "a flipped byte in a block of rows"

// stoppedForDamage matches the exit message of a running node whose command has needed a damaged block.
var stoppedForDamage = regexp.MustCompile(`the node had to stop: apply: .* is damaged: .*bsmtpd spool salvage`)

type damageCase struct {
	name, want string
	damage     func(t testing.TB, f *fixture, dir string)
}

func damageCases() []damageCase {
	damageState := func(substr string, change func(b []byte) []byte) func(testing.TB, *fixture, string) {
		return func(t testing.TB, _ *fixture, dir string) {
			name := largestFile(t, filepath.Join(dir, "state"), substr)
			if change == nil {
				removeFile(t, name)
			} else {
				editFile(t, name, change)
			}
		}
	}
	removePath := func(name string) func(testing.TB, *fixture, string) {
		return func(t testing.TB, _ *fixture, dir string) {
			if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	truncateHalf := func(b []byte) []byte { return b[:len(b)/2] }
	flipMiddle := func(b []byte) []byte { b[len(b)/2] ^= 4; return b }
	out := []damageCase{
		{"nothing", startsIntact, func(testing.TB, *fixture, string) {}},
		{"a write behind the end that was never completed", startsIntact, func(t testing.TB, _ *fixture, dir string) {
			used := readNewestSegment(t, dir)
			end := (len(used) + 7) / 8 * 8 // the checksum that ends a batch may end with zeros
			editFile(t, newestSegment(t, dir), func(b []byte) []byte { return append(b[:end], used[32:5000]...) })
		}},
		{"a flipped byte in a part of the log that is in the database, except for the message bodies", startsDamaged, func(t testing.TB, f *fixture, dir string) {
			editFile(t, newestSegment(t, dir), flipBit(f.flushedLen/2))
		}},
		{"a flipped byte in a part of the log that is not", refusesToStart, func(t testing.TB, f *fixture, dir string) {
			editFile(t, newestSegment(t, dir), flipBit((f.flushedLen+int64(len(readNewestSegment(t, dir))))/2))
		}},
		{"a flipped byte in the last batch", refusesToStart, func(t testing.TB, f *fixture, dir string) {
			editFile(t, newestSegment(t, dir), flipBit(int64(len(readNewestSegment(t, dir))-100)))
		}},
		{"the newest segment is lost", refusesToStart, func(t testing.TB, _ *fixture, dir string) { removeFile(t, newestSegment(t, dir)) }},
		{"the Raft log's meta file is lost", refusesToStart, removePath("log/meta")},
		{"the Raft log's meta file is damaged", refusesToStart, func(t testing.TB, _ *fixture, dir string) { editFile(t, filepath.Join(dir, "log/meta"), flipMiddle) }},
		{"the mark is lost", startsDamaged, removePath("log/synced")},
		{"the folder log is lost", refusesToStart, removePath("log")},
		{"the folder state is lost", refusesToStart, removePath("state")},
		{"the snapshots are lost", refusesToStart, removePath("snapshots")},
		{"a snapshot is damaged", refusesToStart, func(t testing.TB, _ *fixture, dir string) {
			editFile(t, largestFile(t, filepath.Join(dir, "snapshots"), ".json"), truncateHalf)
		}},
		{"an sst is lost", refusesToStart, damageState(".sst", nil)},
		{"an sst is cut", refusesToStart, damageState(".sst", truncateHalf)},
		{"a kept file of the log is lost", refusesToStart, func(t testing.TB, _ *fixture, dir string) {
			removeFile(t, largestFile(t, filepath.Join(dir, "shelf"), ".wal"))
		}},
		{"a kept file of the log is cut", refusesToStart, func(t testing.TB, _ *fixture, dir string) {
			editFile(t, largestFile(t, filepath.Join(dir, "shelf"), ".wal"), truncateHalf)
		}},
		{"a flipped byte in a kept file of the log", startsDamaged, func(t testing.TB, _ *fixture, dir string) {
			editFile(t, largestFile(t, filepath.Join(dir, "shelf"), ".wal"), flipMiddle)
		}},
		{"a file of large values is lost", refusesToStart, damageState(".blob", nil)},
		{"a file of large values is cut", refusesToStart, damageState(".blob", truncateHalf)},
		{"the manifest is lost", refusesToStart, damageState("MANIFEST-", nil)},
		{"the manifest is cut", refusesToStart, damageState("MANIFEST-", truncateHalf)},
		{"the manifest is empty", refusesToStart, damageState("MANIFEST-", func([]byte) []byte { return nil })},
		{"the manifest has a flipped byte", refusesToStart, damageState("MANIFEST-", flipMiddle)},
		{"the marker of the manifest is lost", refusesToStart, damageState("marker.manifest", nil)},
		{"the marker of the format is lost", refusesToStart, damageState("marker.format-version", nil)},
		{"the OPTIONS are lost", startsIntact, damageState("OPTIONS-", nil)},
		{"a flipped byte in the block with the machine's row", refusesToStart, corruptBlock("0/applied")},
		{"a flipped byte in the history", startsDamaged, corruptBlock("Hi/")},
		{damagedRows, startsDamaged, corruptBlock("m/")},
		{"a flipped byte in a large value", startsDamaged, damageState(".blob", flipBit(300))},
		{"a message's row is garbage", startsDamaged, func(t testing.TB, _ *fixture, dir string) { corruptRecord(t, dir, "m/") }},
		{"a queue's row is garbage", startsDamaged, func(t testing.TB, _ *fixture, dir string) { corruptRecord(t, dir, "q/") }},
		{"an account's row is garbage", startsDamaged, func(t testing.TB, _ *fixture, dir string) { corruptRecord(t, dir, "A/") }},
		{"the machine's row is garbage", refusesToStart, func(t testing.TB, _ *fixture, dir string) { corruptRecord(t, dir, "0/applied") }},
		{"the directory is empty", refusesToStart, func(t testing.TB, _ *fixture, dir string) {
			os.RemoveAll(dir)
			os.Mkdir(dir, 0o700)
		}},
		{"the identity is lost", refusesToStart, removePath("identity.json")},
		{"the identity is damaged", refusesToStart, func(t testing.TB, _ *fixture, dir string) {
			editFile(t, filepath.Join(dir, "identity.json"), truncateHalf)
		}},
	}
	for _, tenths := range []int64{0, 3, 6, 9} {
		for name, change := range map[string]func(b []byte, offset int64) []byte{
			"cut":    func(b []byte, offset int64) []byte { return b[:offset] },
			"zeroed": func(b []byte, offset int64) []byte { clear(b[offset:]); return b },
		} {
			out = append(out, damageCase{fmt.Sprintf("the newest segment is %s at %d tenths of what is only there", name, tenths), refusesToStart,
				func(t testing.TB, f *fixture, dir string) {
					end := int64(len(readNewestSegment(t, dir)))
					editFile(t, newestSegment(t, dir), func(b []byte) []byte { return change(b, f.flushedLen+(end-f.flushedLen)*tenths/10) })
				}})
		}
	}
	for _, lostBytes := range []int64{1, 4, 9, 60} {
		out = append(out, damageCase{fmt.Sprintf("the newest segment lacks its last %d bytes", lostBytes), refusesToStart,
			func(t testing.TB, f *fixture, dir string) {
				end := int64(len(readNewestSegment(t, dir)))
				editFile(t, newestSegment(t, dir), func(b []byte) []byte { return b[:end-lostBytes] })
			}})
	}
	return out
}

// TestADamagedDirectoryNeverSilentlyLacksMail checks the results of "spool verify" and of startup for every
// damageCase.
func TestADamagedDirectoryNeverSilentlyLacksMail(t *testing.T) {
	tier.Integration(t)
	f := loadFixture(t)
	for _, c := range damageCases() {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir := damagedCopy(t, f, c.damage)
			before := snapshotDir(t, dir)
			s := newServer(t, dir)
			verified := s.verify()
			if changed := before.changedFile(snapshotDir(t, dir)); changed != "" {
				t.Errorf("verify has changed %s", changed)
			}
			ready := s.TryStart()
			want := map[string]int{startsIntact: 0, startsDamaged: 1, refusesToStart: 2}[c.want]
			if verified.code != want && !(c.want == startsIntact && verified.code == 1) {
				t.Errorf("verify: %s", verified)
			}
			// The first delivery attempt can reach the damaged rows, and stop the node, before it reports that it is ready.
			if !ready && c.name == damagedRows && stoppedForDamage.MatchString(s.Log().String()) {
				return
			}
			if ready != (c.want != refusesToStart) {
				t.Errorf("ready: %v; it should: %s\n%s\nverify: %s", ready, c.want, s.Log(), verified)
			}
			if !ready {
				if log := s.Log().String(); strings.Contains(log, "goroutine ") || strings.Contains(log, "panic:") {
					t.Errorf("no clear text:\n%s", log)
				}
				if changed := before.changedFile(snapshotDir(t, dir)); changed != "" {
					t.Errorf("a start that was refused has changed %s", changed)
				}
				t.Logf("%s", s.Log())
				return
			}
			missing, changed := s.checkMessages(f.messages)
			// The damage must be reported in the status or the log. If a command needs a record in the damaged
			// block, the server exits with a clear error.
			if warnings := s.warnings(); c.name == damagedRows && len(warnings) == 0 && !strings.Contains(s.Log().String(), "is damaged") {
				t.Errorf("the damaged file is not reported:\n%s", s.Log())
			}
			if len(changed) > 0 {
				t.Errorf("changed: %q", changed)
			}
			if len(missing) > 0 && c.want != startsDamaged {
				t.Errorf("%d acknowledged messages are missing, and verify says: %s", len(missing), verified)
			}
			t.Logf("started; %d of %d missing; verify: %s", len(missing), len(f.messages), verified)
		})
	}
}

// dirSnapshot holds the contents of a data directory's mail and metadata files, by relative path.
type dirSnapshot map[string]string

func snapshotDir(t testing.TB, dir string) dirSnapshot {
	t.Helper()
	out := dirSnapshot{}
	for _, sub := range []string{".", "log", "state", "snapshots"} {
		entries, err := os.ReadDir(filepath.Join(dir, sub))
		if err != nil {
			continue
		}
		for _, e := range entries {
			if e.Type().IsRegular() && e.Name() != "LOCK" {
				b, err := os.ReadFile(filepath.Join(dir, sub, e.Name()))
				if err != nil {
					t.Fatal(err)
				}
				out[sub+"/"+e.Name()] = string(b)
			}
		}
	}
	return out
}

// changedFile returns the name of a file of s that is modified or missing in after, or "" if there is none.
func (s dirSnapshot) changedFile(after dirSnapshot) string {
	for name, old := range s {
		if current, ok := after[name]; !ok {
			return name + " (it is gone)"
		} else if current != old {
			return name
		}
	}
	return ""
}
