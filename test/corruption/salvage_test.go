package corruption

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/internal/kv"
	"bsmtpd/test/tier"
)

// corruptBlock returns a damage function that flips a bit in an SSTable, so that the middle record of those with
// the key prefix becomes unreadable.
func corruptBlock(prefix string) func(testing.TB, *fixture, string) {
	return func(t testing.TB, _ *fixture, dir string) {
		t.Helper()
		read := func(fn func(db *kv.Store) error) error {
			db, err := kv.Open(filepath.Join(dir, "state"), kv.Options{FS: vfs.Default, ReadOnly: true, Logger: datadir.DiscardLogger{}, CacheBytes: 1 << 10, MemTableBytes: 1 << 18})
			if err != nil {
				t.Fatal(err)
			}
			defer db.Close()
			return fn(db)
		}
		var keys [][]byte
		read(func(db *kv.Store) error {
			return kv.Each(db, kv.Prefix(prefix), func(key, _ []byte) error { keys = append(keys, key); return nil })
		})
		names, _ := filepath.Glob(filepath.Join(dir, "state", "*.sst"))
		for _, name := range names {
			info, _ := os.Stat(name)
			for offset := int64(20); len(keys) > 0 && offset < info.Size()-500; offset += 500 {
				editFile(t, name, flipBit(offset))
				if kv.IsDamage(read(func(db *kv.Store) error { _, err := db.Get(keys[len(keys)/2]); return err })) {
					return
				}
				editFile(t, name, flipBit(offset))
			}
		}
		t.Fatalf("none of the %d records below %q could be damaged", len(keys), prefix)
	}
}

// damagedCopy copies the fixture's data directory, damages the copy and returns its path.
func damagedCopy(t *testing.T, f *fixture, damage func(testing.TB, *fixture, string)) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	if err := os.CopyFS(dir, os.DirFS(f.dir)); err != nil {
		t.Fatal(err)
	}
	os.Chmod(dir, 0o700)
	damage(t, f, dir)
	return dir
}

func TestDamagedHistoryCostsNoMailAndNoBackup(t *testing.T) {
	tier.Integration(t)
	f := loadFixture(t)
	s := newServer(t, damagedCopy(t, f, corruptBlock("Hi/")))
	if verified := s.verify(); !strings.Contains(verified.String(), "safe to start: mail does not depend") {
		t.Errorf("verify: %s", verified)
	}
	s.Start()
	s.CLI("cluster", "backup", filepath.Join(t.TempDir(), "backup"))
	s.send(message{logins[0], 1000, 300})
	if missing, changed := s.checkMessages(f.messages); len(missing)+len(changed) > 0 {
		t.Errorf("missing: %q, changed: %q", missing, changed)
	}
	if warnings := strings.Join(s.warnings(), "\n"); !strings.Contains(warnings, "dropped on this node (history)") {
		t.Errorf("the status warns of %q", warnings)
	}
	if metrics := s.Metrics(); !strings.Contains(metrics, "bsmtpd_state_dropped_ranges_total 1") {
		t.Error("the metric does not count it")
	}
}

// The integration tier salvages two of the cases, and the long tier all.
func TestSalvageKeepsEveryMessageOrReportsALoss(t *testing.T) {
	tier.Integration(t)
	f := loadFixture(t)
	for _, c := range damageCases() {
		t.Run(c.name, func(t *testing.T) {
			if c.name != "a flipped byte in the block with the machine's row" && c.name != "a flipped byte in a part of the log that is not" {
				tier.Long(t)
			}
			t.Parallel()
			dir := damagedCopy(t, f, c.damage)
			before, salvaged := snapshotDir(t, dir), filepath.Join(t.TempDir(), "salvaged")
			out := newServer(t, dir).Try("spool", "salvage", salvaged, "-o", "json", "--set", "node.name=node1")
			if changed := before.changedFile(snapshotDir(t, dir)); changed != "" {
				t.Errorf("the salvage has changed %s", changed)
			}
			var result datadir.SalvageResult
			if json.Unmarshal([]byte(out.Stdout), &result) != nil {
				if _, err := os.Stat(salvaged); err == nil || !strings.Contains(out.Stderr, "nothing can be salvaged") {
					t.Errorf("the salvage failed: %s", out.Stderr)
				}
				return
			}
			s := newServer(t, salvaged)
			if verified := s.verify(); verified.code != 0 {
				t.Errorf("verify: %s", verified)
			}
			s.Start()
			missing, changed := s.checkMessages(f.messages)
			if len(changed) > 0 || len(missing) > 0 && len(result.Findings) == 0 || (result.Lost > 0) != (out.Code == 1) {
				t.Errorf("exit code %d, %d missing, changed: %q; %s", out.Code, len(missing), changed, out.Stdout)
			}
			t.Logf("%d of %d missing; %d findings, %d of them losses", len(missing), len(f.messages), len(result.Findings), result.Lost)
		})
	}
}
