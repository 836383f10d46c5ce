package upgrade

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/machine"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// Each operator mistake is rejected with an actionable message and does no harm. The cluster has the same mail
// afterward, and the data directories are unchanged.
func TestOperatorErrorsAreRejectedClearly(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc := newTestCluster(t, 3, buildCurrent)
	tc.addCustomer(t, "127.0.0.1:1") // unreachable, so the mail stays queued
	snd := newLedger().newSender(tc)
	for range 20 {
		snd.send()
	}
	snd.quit()
	before := tc.agreedStatus(t)
	if before.Messages != 20 {
		t.Fatalf("%+v, %v", before, snd.ledger.violations)
	}

	t.Run("a token that was used", tc.testUsedToken)
	t.Run("a token that was withdrawn", tc.testRevokedToken)
	t.Run("a name that is taken", tc.testDuplicateName)
	t.Run("a node of another cluster", tc.testForeignNode)
	t.Run("half a backup", tc.testDamagedBackup)
	t.Run("a directory in use", tc.testDirectoryInUse)
	t.Run("a copied directory", tc.testCopiedDirectory)
	t.Run("a directory under another name", tc.testWrongNodeName)
	t.Run("a directory of a newer build", tc.testNewerDirectory)
	t.Run("a new disk", tc.testEmptyDisk)
	t.Run("another address", tc.testChangedAddress)

	tc.waitHealthy(t)
	if after := tc.agreedStatus(t); after.Messages != before.Messages || after.Bytes != before.Bytes {
		t.Errorf("the cluster held %+v and holds %+v", before, after)
	}
	t.Run("a directory of a node that was removed", tc.testRemovedNode) // last, because it removes the third node
	if after := tc[:2].agreedStatus(t); after.Messages != before.Messages || after.Bytes != before.Bytes {
		t.Errorf("the cluster held %+v and holds %+v", before, after)
	}
}

// agreedStatus waits until all nodes report the same message count and size, and returns that status.
func (tc testCluster) agreedStatus(t *testing.T) (s wire.Status) {
	t.Helper()
	harness.Retry(t, "all hold the same", func() error { // a busy node may answer from stale state
		for i, node := range tc {
			got, err := node.API.Status(t.Context())
			if err != nil {
				return err
			}
			if i > 0 && (got.Messages != s.Messages || got.Bytes != s.Bytes) {
				return fmt.Errorf("%s holds %d messages, and another %d", node.Name(), got.Messages, s.Messages)
			}
			s = got
		}
		return nil
	})
	return s
}

func expectContains(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, w := range want {
		if !strings.Contains(got, w) {
			t.Errorf("it said:\n%s\nand not %q", got, w)
		}
	}
	for _, w := range []string{"restore the whole", "not sound", "check the disk", "has problems", "panic", "://n"} {
		if strings.Contains(got, w) {
			t.Errorf("it said %q, which leads astray:\n%s", w, got)
		}
	}
}

func (tc testCluster) testUsedToken(t *testing.T) {
	token := tc[0].JoinToken()
	s := newServer(t, 4)
	s.Start("--join", tc[0].PeerAddr(), "--token", token)
	s.Stop()
	tc[0].CLI("cluster", "remove", "n4")
	// Removing the node revoked its token. For a token that is merely used up, the error names the node that used
	// it.
	expectContains(t, newServer(t, 5).expectStartFailure("--join", tc[0].PeerAddr(), "--token", token), "does not recognize token", `"bsmtpd cluster token"`)
	token = tc[0].JoinToken()
	s = newServer(t, 4)
	s.Start("--join", tc[0].PeerAddr(), "--token", token)
	expectContains(t, newServer(t, 5).expectStartFailure("--join", tc[1].PeerAddr(), "--token", token), "was already used by node n4", `create a new one with "bsmtpd cluster token" on a member`)
	s.Stop()
	tc[0].CLI("cluster", "remove", "n4")
}

func (tc testCluster) testRevokedToken(t *testing.T) {
	tok, err := tc[0].API.CreateClusterToken(t.Context(), wire.ClusterTokenRequest{})
	if err == nil {
		err = tc[1].API.RevokeClusterToken(t.Context(), tok.ID)
	}
	if err != nil {
		t.Fatal(err)
	}
	s := newServer(t, 5)
	expectContains(t, s.expectStartFailure("--join", tc[2].PeerAddr(), "--token", tok.Token), "does not recognize token "+tok.ID)
	// The failed join leaves a directory that cannot serve, but can finish joining with a valid token.
	expectContains(t, s.expectStartFailure(), "node n5 has not finished joining cluster", `run "bsmtpd cluster join`)
}

func (tc testCluster) testDuplicateName(t *testing.T) {
	s := newServer(t, 5)
	s.Set(harness.Settings{"node.name": "n2"})
	expectContains(t, s.expectStartFailure("--join", tc[0].PeerAddr(), "--token", tc[0].JoinToken()), "already has a member named n2")
}

// testEmptyDisk checks that a node that has lost its data does not start a new cluster, even with --init.
func (tc testCluster) testEmptyDisk(t *testing.T) {
	s := tc[2]
	s.Stop()
	if err := os.Rename(s.Data, s.Data+".old"); err != nil {
		t.Fatal(err)
	}
	expectContains(t, s.expectStartFailure(), "is missing or empty", `"bsmtpd cluster remove n3" on another node`)
	if err := os.Mkdir(s.Data, 0o700); err != nil {
		t.Fatal(err)
	}
	expectContains(t, s.expectStartFailure("--init"), "is missing or empty", "Check that its disk is mounted")
	if err := os.Remove(s.Data); err != nil { // succeeds only if the directory is still empty
		t.Fatal(err)
	}
	if err := os.Rename(s.Data+".old", s.Data); err != nil {
		t.Fatal(err)
	}
	s.Start()
	tc.waitHealthy(t)
}

// testChangedAddress checks that a node that restarts on a new address announces it to its peers, which still have
// the old one.
func (tc testCluster) testChangedAddress(t *testing.T) {
	s := tc[1]
	s.Stop()
	s.Set(harness.Settings{"node.cluster.listen": harness.FreeAddr(t, "127.0.1.2")})
	s.Start()
	tc.waitHealthy(t)
	harness.Retry(t, "all see its new address", func() error {
		c, err := tc[0].API.Cluster(t.Context())
		for _, m := range c.Members {
			if m.Node == s.Name() && m.Address == s.PeerAddr() {
				return err
			}
		}
		return fmt.Errorf("%+v, %v", c.Members, err)
	})
}

func (tc testCluster) testForeignNode(t *testing.T) {
	other := newServer(t, 3)
	other.InitCluster()
	other.Start()
	// Move the foreign node to the address of this cluster's n3.
	tc[2].Stop()
	other.Stop()
	other.Set(harness.Settings{"node.cluster.listen": tc[2].PeerAddr()})
	other.Start()
	harness.Retry(t, "the others see that it is none of theirs", func() error {
		c, err := tc[0].API.Cluster(t.Context())
		if err != nil {
			return err
		}
		for _, m := range c.Members {
			if m.Node == "n3" && !m.Reachable && strings.Contains(fmt.Sprint(m.Reasons), "was not issued by the CA of this cluster") {
				return nil
			}
		}
		return fmt.Errorf("%+v", c.Members)
	})
	// A join token from the foreign cluster does not change a member's data directory.
	token, err := other.API.CreateClusterToken(t.Context(), wire.ClusterTokenRequest{})
	if err != nil {
		t.Fatal(err)
	}
	message := tc[2].expectStartFailure("--join", other.PeerAddr(), "--token", token.Token)
	expectContains(t, message, "belongs to node n3 of cluster", "but the token is for cluster", "specify another directory with --data")
	other.Stop()
	tc[2].Start()
	tc.waitHealthy(t)
}

func (tc testCluster) testDamagedBackup(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "backup")
	tc[1].CLI("cluster", "backup", file)
	intact, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for name, bad := range map[string]struct {
		data    []byte
		message string
	}{
		"half":    {intact[:len(intact)/2], "the backup is incomplete or damaged"},
		"nothing": {nil, "the backup is incomplete or damaged"},
		"a bit":   {append(append([]byte(nil), intact[:len(intact)/2]...), append([]byte{intact[len(intact)/2] ^ 1}, intact[len(intact)/2+1:]...)...), "the backup is incomplete or damaged"},
		"other":   {bytes.Repeat([]byte("this is no backup\n"), 100), "the backup is incomplete or damaged"},
	} {
		s := newServer(t, 6)
		if err := os.WriteFile(file+name, bad.data, 0o600); err != nil {
			t.Fatal(err)
		}
		r := s.Try("cluster", "restore", file+name, "--config", s.Config)
		if r.Code == 0 {
			t.Errorf("%s was restored: %s", name, r.Output())
		}
		expectContains(t, r.Output(), bad.message)
		if names, err := os.ReadDir(s.Data); err == nil && len(names) > 0 {
			t.Errorf("%s leaves %v", name, names)
		}
		// The intact backup can then be restored to the same directory.
		if err := s.Try("cluster", "restore", file, "--config", s.Config).Err(); err != nil {
			t.Errorf("after %s: %v", name, err)
		}
	}
}

func (tc testCluster) testDirectoryInUse(t *testing.T) {
	s := newServer(t, 6)
	s.Set(harness.Settings{"node.name": "n2", "node.data_dir": tc[1].Data})
	expectContains(t, s.expectStartFailure(), "is in use by another bsmtpd process; stop it, or specify another data directory")
}

func (tc testCluster) testCopiedDirectory(t *testing.T) {
	tc[2].Stop()
	s := newServer(t, 6)
	s.Set(harness.Settings{"node.name": "n3"})
	harness.MustRun(t, "cp", "-r", tc[2].Data+"/.", s.Data)
	tc[2].Start()
	tc.waitHealthy(t)
	s.Launch()
	harness.Retry(t, "the copy reports why it cannot join", func() error {
		err := s.Readyz()
		if err == nil {
			t.Fatal("it is ready")
		}
		if !strings.Contains(err.Error(), "another process is already running as node n3 (at "+tc[2].PeerAddr()+")") {
			return err
		}
		expectContains(t, err.Error(), "the data directory may have been copied, or the node started twice. Stop one")
		return nil
	})
	harness.Retry(t, "and so does who reads its log", func() error {
		if !strings.Contains(s.Log().String(), "this node has no leader and cannot store mail") {
			return fmt.Errorf("%s", s.Log().Tail(5))
		}
		return nil
	})
	s.Stop()
	tc.waitHealthy(t)
}

func (tc testCluster) testWrongNodeName(t *testing.T) {
	tc[2].Stop()
	s := newServer(t, 6)
	s.Set(harness.Settings{"node.data_dir": tc[2].Data})
	expectContains(t, s.expectStartFailure(), `belongs to node "n3", but this is node "n6"; check node.name and node.data_dir`)
	tc[2].Start()
	tc.waitHealthy(t)
}

func (tc testCluster) testNewerDirectory(t *testing.T) {
	const version = machine.ProtocolVersion
	identity, err := os.ReadFile(filepath.Join(tc[2].Data, "identity.json"))
	if err != nil {
		t.Fatal(err)
	}
	s := newServer(t, 6)
	s.Set(harness.Settings{"node.name": "n3", "node.data_dir": t.TempDir()})
	identity = bytes.Replace(identity, fmt.Append(nil, `"protocol": `, version), fmt.Append(nil, `"protocol": `, version+1), 1)
	if err := os.WriteFile(filepath.Join(s.Data, "identity.json"), identity, 0o600); err != nil {
		t.Fatal(err)
	}
	expectContains(t, s.expectStartFailure(), fmt.Sprintf("protocol version %d is in use, and this build supports version %d: this build is older", version+1, version))
}

func (tc testCluster) testRemovedNode(t *testing.T) {
	s := tc[2]
	s.Stop()
	typo := tc[0].Try("cluster", "remove", "n2")
	if typo.Err() == nil {
		t.Fatal("a node that the quorum needs was removed")
	}
	expectContains(t, typo.Output(), "n3 is down", `"bsmtpd cluster remove n3"`)
	rescue := s.Try("cluster", "rescue", "--config", s.Config, "--the-others-are-gone")
	if rescue.Err() == nil {
		t.Fatal("a node was rescued while the others were running")
	}
	expectContains(t, rescue.Output(), "still running (n1, n2)")
	tc[0].CLI("cluster", "remove", "n3")
	expectContains(t, s.expectStartFailure(), "was removed from its cluster", "join with a new token")
	if code := s.Wait(); code != 78 {
		t.Errorf("the removed node exits with status %d", code)
	}
	tc[:2].waitHealthy(t)
	// The node can rejoin with an empty directory and a new token.
	if err := os.RemoveAll(s.Data); err != nil {
		t.Fatal(err)
	}
	s.Start("--join", tc[0].PeerAddr(), "--token", tc[0].JoinToken())
	tc.waitHealthy(t)
}
