package upgrade

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/test/harness"
)

// replica identifies the state of a stopped node.
type replica struct {
	Applied uint64 // index of the last applied log entry
	Hash    string
}

// verifyDataDir runs "spool verify" of a build on the data directory.
func (s *server) verifyDataDir(t *testing.T, build build) (state replica) {
	t.Helper()
	r := harness.Run(t, "", build.binary(t), "spool", "verify", "--config", s.Config, "-o", "json")
	if r.Code != 0 {
		t.Fatalf("%s fails the checks of build %s: %v", s.Name(), build, r.Err())
	}
	must(t, json.Unmarshal([]byte(r.Stdout), &state))
	return state
}

// stopAndCompare stops the nodes, verifies their data directories and checks that they have the same state. The
// followers stop first, so that no leadership transfer appends a log entry. It starts the nodes and tries again if they
// have stopped at different entries nevertheless.
func (tc testCluster) stopAndCompare(t *testing.T) {
	t.Helper()
	harness.Until(t, "all nodes stop at the same log entry", func() bool {
		tc.startAll(t)
		leader := tc.leader(t)
		tc.waitApplied(t)
		for _, s := range tc {
			if s != leader {
				s.Process().Signal(syscall.SIGTERM)
			}
		}
		for _, s := range tc {
			if s != leader && s.Wait() != 0 {
				t.Fatalf("%s does not stop cleanly:\n%s", s.Name(), s.Log().Tail(20))
			}
		}
		leader.Stop()
		hashes := map[uint64]string{}
		for _, s := range tc {
			state := s.verifyDataDir(t, buildCurrent)
			if other, ok := hashes[state.Applied]; state.Hash == "" || ok && other != state.Hash {
				t.Fatalf("at entry %d, %s has the state %q and another node has %q", state.Applied, s.Name(), state.Hash, other)
			}
			hashes[state.Applied] = state.Hash
		}
		t.Logf("state by log entry: %v", hashes)
		return len(hashes) == 1
	})
}

// expectRefusal checks that the previous release refuses the data directory of the stopped node, a backup file and a
// repository. It must change none of them.
func (s *server) expectRefusal(t *testing.T, file, repo string) {
	t.Helper()
	before := hashFiles(t, s.Data, file, repo)
	refusal := fmt.Sprintf("protocol version %d is in use, and this build supports version", machine.ProtocolVersion)
	s.useBuild(buildPrevious)
	expectContains(t, s.expectStartFailure(), refusal)
	for _, restore := range [][]string{{"cluster", "restore", file}, {"backup", "restore", "--repo", repo}} {
		target := t.TempDir()
		r := harness.Run(t, "", slices.Concat([]string{s.Program}, restore, []string{"--config", s.Config, "--data", target})...)
		if r.Code == 0 {
			t.Errorf("the previous release ran %q without an error", restore)
		}
		expectContains(t, r.Output(), refusal)
	}
	s.useBuild(buildCurrent)
	after := hashFiles(t, s.Data, file, repo)
	for name, hash := range before {
		if after[name] != hash {
			t.Errorf("the previous release has changed or deleted %s", name)
		}
		delete(after, name)
	}
	for name := range after {
		t.Errorf("the previous release has created %s", name)
	}
}

// hashFiles returns the hash of every regular file at or below the paths.
func hashFiles(t *testing.T, paths ...string) map[string][sha256.Size]byte {
	t.Helper()
	hashes := map[string][sha256.Size]byte{}
	for _, path := range paths {
		err := filepath.WalkDir(path, func(name string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			data, err := os.ReadFile(name)
			hashes[name] = sha256.Sum256(data)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return hashes
}
