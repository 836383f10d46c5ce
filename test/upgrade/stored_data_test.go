package upgrade

import (
	"fmt"
	"path/filepath"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// The current build reads every byte of a release's data directory, backup file and backup repository, and accepts
// mail as soon as it is ready. The release then refuses the upgraded directory and its backups.
func TestDataAndBackupsOfReleasesOpenWhole(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	// A standalone server has no member record. In a cluster of one node, that record still has the old protocol
	// version when the current build starts.
	for _, c := range []storedDataCase{
		{buildProtocol13, false, false}, {buildProtocol13, true, true},
		{buildProtocol22, false, true}, {buildProtocol22, true, false},
		{buildProtocol23, true, true},
		{buildProtocol24, false, false},
		{buildPrevious, false, true},
	} {
		t.Run(fmt.Sprintf("%s,encrypted=%t,standalone=%t", c.old, c.encrypted, c.standalone), func(t *testing.T) {
			t.Parallel()
			c.run(t)
		})
	}
}

type storedDataCase struct {
	old                   build
	encrypted, standalone bool
}

func (c storedDataCase) run(t *testing.T) {
	dir := t.TempDir()
	key, file, repo := filepath.Join(dir, "key"), filepath.Join(dir, "old.backup"), filepath.Join(dir, "repo")
	create := func(build build) *server {
		s := newServer(t, 1)
		s.useBuild(build)
		s.enableFeatures("127.0.0.1:1")
		s.Set(shortLog)
		if c.encrypted {
			s.Set(harness.Settings{"node.encryption.key_file": key})
		}
		if c.standalone {
			s.Set(harness.Settings{"node.cluster.listen": nil})
		}
		return s
	}
	if c.encrypted {
		harness.MustRun(t, c.old.binary(t), "key", "new", key)
	}
	s := create(c.old)
	if !c.standalone {
		s.InitCluster()
	}
	s.Start()
	testCluster{s}.newSuspendedCustomer(t)
	s.setPassword(t, "jansen")
	s.addPopulatedCustomer(t)
	store := newMailStore(t)
	store.add(s)
	store.truncateLogs(s, s)
	store.add(s) // these bodies stay in the log
	before := s.dumpCustomerData(t)

	// check starts a server with the current build, and returns its mail, which includes one new message.
	check := func(s *server, store *mailStore) *mailStore {
		t.Helper()
		store = store.clone()
		s.startReady()
		store.send(s, 10)
		store.check(s)
		if after := s.dumpCustomerData(t); after != before {
			t.Errorf("release %s had\n%s\nand now there is\n%s", c.old, before, after)
		}
		if _, err := s.apiClient("").LogIn(t.Context(), wire.LogIn{Name: "jansen", Password: password}); err != nil {
			t.Error(err)
		}
		return store
	}
	checkRestored := func(store *mailStore, command ...string) {
		t.Helper()
		restored := create(buildCurrent)
		restored.CLI(append(command, "--config", restored.Config)...)
		check(restored, store)
		restored.Stop()
		restored.verifyDataDir(t, buildCurrent)
	}
	s.CLI("cluster", "backup", file)
	checkRestored(store, "cluster", "restore", file)
	if c.old != buildProtocol13 {
		s.CLI("backup", "create", "--repo", repo)
		checkRestored(store, "backup", "restore", "--repo", repo)
	}

	store.send(s, 1, 40, 40) // the state store has not flushed these, so they exist only in the log
	s.Kill()
	s.useBuild(buildCurrent)
	store = check(s, store)
	if c.old == buildPrevious { // neither build's crash prevents a rollback
		for _, b := range []build{buildPrevious, buildCurrent} {
			s.Kill()
			s.useBuild(b)
			store = check(s, store)
		}
		s.CLI("cluster", "finalize")
	}
	file = filepath.Join(dir, "new.backup")
	s.CLI("cluster", "backup", file)
	s.CLI("backup", "create", "--repo", repo) // builds on the release's backup, if there is one
	s.Kill()
	s.expectRefusal(t, c.old, file, repo)
	s.verifyDataDir(t, buildCurrent)
	s.CLI("backup", "verify", "--repo", repo, "--config", s.Config)
	checkRestored(store, "backup", "restore", "--repo", repo)
}
