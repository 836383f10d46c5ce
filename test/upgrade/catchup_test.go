package upgrade

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// shortLog makes a few hundred kilobytes of mail fill several Raft log segments.
var shortLog = harness.Settings{
	"node.raft.keep_bytes": "1MiB", "node.raft.snapshot_bytes": "1MiB", "node.provider_domains": []string{"provider.example"},
}

// While a cluster is upgraded one node at a time, a node that is behind a truncated log catches up, whichever build it
// and the leader run.
func TestNodesCatchUpDuringAnUpgradeFromProtocolVersion13(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	binaryFor(t, buildProtocol13)
	tc := newTestClusterWith(t, 3, buildProtocol13, shortLog)
	tc.newSuspendedCustomer(t)
	store := newMailStore(t)
	store.add(tc[0])

	// A new follower and an old leader.
	tc.catchUp(t, store, tc[0], tc[2], buildCurrent)
	// An old follower and a new leader.
	tc.catchUp(t, store, tc[2], tc[1], buildProtocol13)
	// Both are new, and the third node is old.
	tc.catchUp(t, store, tc[2], tc[1], buildCurrent)
	// The last node, which has never seen the new protocol version.
	tc.catchUp(t, store, tc[1], tc[0], buildCurrent)
	// All are new, and hold bodies that the old build stored.
	tc.catchUp(t, store, tc[0], tc[2], buildCurrent)

	for _, s := range tc {
		store.check(s)
	}
	for _, s := range tc {
		s.Stop()
		s.verifyDataDir(t, buildCurrent)
	}
}

// catchUp stops follower until leader has truncated its log, restarts it with the given build, and checks its mail.
func (tc testCluster) catchUp(t *testing.T, store *mailStore, leader, follower *server, build string) {
	t.Helper()
	if tc.leader(t) != leader {
		tc.transferLeadership(t, leader)
	}
	follower.Stop()
	store.add(leader)
	for _, s := range tc {
		if s != follower { // both, in case the leader changes
			store.truncateLog(s)
		}
	}
	follower.useBuild(build)
	follower.Start()
	installed := "installed a snapshot from another node"
	if build == buildProtocol13 {
		installed = "all rows were taken from another node"
	}
	if err := follower.Process().WaitForLog(installed); err != nil {
		t.Fatal(err)
	}
	tc.waitHealthy(t)
	store.check(follower)
}

// The current build reads every byte of the mail in a data directory or backup file of the older build. A repository
// backup of the upgraded directory restores the same mail.
func TestMailOfProtocolVersion13SurvivesUpgradeAndBackups(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	for number, name := range map[int]string{21: "unencrypted", 22: "encrypted"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, settings := t.TempDir(), maps.Clone(shortLog)
			if name == "encrypted" {
				key := filepath.Join(dir, "key")
				harness.MustRun(t, binaryFor(t, buildProtocol13), "key", "new", key)
				settings["node.encryption.key_file"] = key
			}
			tc := newTestClusterWith(t, 1, buildProtocol13, settings)
			tc.newSuspendedCustomer(t)
			s, store := tc[0], newMailStore(t)
			store.add(s)
			store.truncateLog(s)
			store.add(s) // these bodies stay in the log
			file, repo := filepath.Join(dir, "old.backup"), filepath.Join(dir, "repo")
			s.CLI("cluster", "backup", file)
			s.Kill()

			checkRestored := func(command ...string) {
				t.Helper()
				restored := newServer(t, number)
				restored.Set(settings)
				restored.CLI(append(command, "--config", restored.Config)...)
				restored.Start()
				store.check(restored)
				restored.Stop()
				restored.CLI("spool", "verify", "--config", restored.Config)
			}
			checkRestored("cluster", "restore", file)

			s.useBuild(buildCurrent)
			s.Start()
			store.check(s)
			s.CLI("backup", "create", "--repo", repo)
			store.add(s)
			s.CLI("backup", "create", "--repo", repo)
			s.Stop()
			s.CLI("backup", "verify", "--repo", repo, "--config", s.Config)
			checkRestored("backup", "restore", "--repo", repo)
		})
	}
}

// mailStore sends jansen mail that stays in the queue or the mailbox, and checks that a node has all of it.
type mailStore struct {
	t    *testing.T
	rng  *rand.ChaCha8
	sent map[[sha256.Size]byte]bool // hashes of the bodies
}

func newMailStore(t *testing.T) *mailStore {
	return &mailStore{t, rand.NewChaCha8([32]byte{}), map[[sha256.Size]byte]bool{}}
}

// add sends messages from a few bytes to several chunks.
func (m *mailStore) add(s *server) {
	m.t.Helper()
	m.send(s, 1, 40, 1000, 5000, 1000, 40)
}

// send sends one message of random data for each number of lines.
func (m *mailStore) send(s *server, lineCounts ...int) {
	m.t.Helper()
	snd := &sender{ledger: newLedger(), nodes: testCluster{s}}
	defer snd.quit()
	for i, lines := range lineCounts {
		var body strings.Builder
		for range lines {
			var raw [57]byte
			m.rng.Read(raw[:])
			body.WriteString(base64.StdEncoding.EncodeToString(raw[:]) + "\r\n")
		}
		to := []string{"info@jansen.example", "jansen@provider.example"}[i%2]
		if accepted, reason := snd.sendTo(to, "From: a@sender.example\r\n\r\n"+body.String()); !accepted {
			m.t.Fatalf("%s did not accept a message: %s", s.Name(), reason)
		}
		m.sent[sha256.Sum256([]byte(body.String()))] = true
	}
}

// truncateLog sends mail until s has dropped all entries that it has now. The last 64 entries are never dropped.
func (m *mailStore) truncateLog(s *server) {
	m.t.Helper()
	firstIndexes := func() (first, last uint64) { // of the oldest and the newest segment
		names, err := filepath.Glob(filepath.Join(s.Data, "log", "*.wal"))
		if err != nil || len(names) == 0 {
			m.t.Fatalf("%s has no log segments: %v", s.Name(), err)
		}
		index := func(name string) uint64 {
			digits, _, _ := strings.Cut(filepath.Base(name), "-")
			n, _ := strconv.ParseUint(digits, 10, 64)
			return n
		}
		return index(names[0]), index(names[len(names)-1])
	}
	_, newest := firstIndexes()
	harness.Retry(m.t, s.Name()+" truncates its log", func() error {
		m.send(s, 1000, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1)
		if err := s.API.Snapshot(m.t.Context()); err != nil {
			return err
		}
		if first, _ := firstIndexes(); first <= newest {
			return fmt.Errorf("it begins at entry %d", first)
		}
		return nil
	})
}

// check fails the test unless s has exactly the messages that were sent.
func (m *mailStore) check(s *server) {
	m.t.Helper()
	missing := maps.Clone(m.sent)
	for row, err := range s.API.Messages(m.t.Context(), wire.Filter{Account: "jansen"}, client.Page{}) {
		var data bytes.Buffer
		if err == nil {
			err = s.API.Body(m.t.Context(), &data, row.QueueID, false)
		}
		if err != nil {
			m.t.Fatalf("%s: %v", s.Name(), err)
		}
		_, body, _ := bytes.Cut(data.Bytes(), []byte("\r\n\r\n"))
		sum := sha256.Sum256(body)
		if !missing[sum] {
			m.t.Errorf("message %s on %s is a duplicate, or differs from what was sent", row.QueueID, s.Name())
		}
		delete(missing, sum)
	}
	if len(missing) > 0 {
		m.t.Fatalf("%s lacks %d of %d messages", s.Name(), len(missing), len(m.sent))
	}
}
