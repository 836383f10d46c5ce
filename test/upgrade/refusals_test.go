package upgrade

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// What does not belong into a cluster is told so in words to act on, and harms nobody:
// the cluster has the same mail before and after, and the directories stay as they were.
func TestWhatDoesNotBelongHereIsTold(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	f := newFleet(t, 3, this)
	f.jansen(t, "127.0.0.1:1") // so his mail stays
	x := &sender{l: newLedger(), fleet: f, rnd: rand.New(rand.NewPCG(1, 2))}
	for range 20 {
		x.send()
	}
	x.hangUp()
	before := f.held(t)
	if before.Messages != 20 {
		t.Fatalf("%+v, %v", before, x.l.faults)
	}

	t.Run("a token that was used", f.usedToken)
	t.Run("a token that was withdrawn", f.withdrawnToken)
	t.Run("a name that is taken", f.takenName)
	t.Run("a node of another cluster", f.foreigner)
	t.Run("half a backup", f.halfABackup)
	t.Run("a directory in use", f.directoryInUse)
	t.Run("a copied directory", f.copiedDirectory)
	t.Run("a directory under another name", f.anotherName)
	t.Run("a new disk", f.newDisk)
	t.Run("another address", f.otherAddress)

	f.settled(t)
	if after := f.held(t); after.Messages != before.Messages || after.Bytes != before.Bytes {
		t.Errorf("the cluster held %+v and holds %+v", before, after)
	}
	t.Run("a directory of a node that was removed", f.removedNode) // the last: there are two then
	if after := f[:2].held(t); after.Messages != before.Messages || after.Bytes != before.Bytes {
		t.Errorf("the cluster held %+v and holds %+v", before, after)
	}
}

// held is what all nodes say that they hold.
func (f fleet) held(t *testing.T) (s wire.Status) {
	t.Helper()
	harness.Retry(t, "all hold the same", func() error { // one that is busy answers with older rows
		for i, node := range f {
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

func wantWords(t *testing.T, got string, want ...string) {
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

func (f fleet) usedToken(t *testing.T) {
	token := f[0].JoinToken()
	s := newServer(t, 4)
	s.Start("--join", f[0].PeerAddr(), "--token", token)
	s.Stop()
	f[0].CLI("cluster", "remove", "n4")
	// The removal withdrew the token; another one that is used up says by whom.
	wantWords(t, newServer(t, 5).refuses("--join", f[0].PeerAddr(), "--token", token), "does not recognize token", `"bsmtpd cluster token"`)
	token = f[0].JoinToken()
	s = newServer(t, 4)
	s.Start("--join", f[0].PeerAddr(), "--token", token)
	wantWords(t, newServer(t, 5).refuses("--join", f[1].PeerAddr(), "--token", token), "was already used by node n4", `create a new one with "bsmtpd cluster token" on a member`)
	s.Stop()
	f[0].CLI("cluster", "remove", "n4")
}

func (f fleet) withdrawnToken(t *testing.T) {
	tok, err := f[0].API.MakeClusterToken(t.Context(), wire.ClusterTokenOrder{})
	if err == nil {
		err = f[1].API.DropClusterToken(t.Context(), tok.ID)
	}
	if err != nil {
		t.Fatal(err)
	}
	s := newServer(t, 5)
	wantWords(t, s.refuses("--join", f[2].PeerAddr(), "--token", tok.Token), "does not recognize token "+tok.ID)
	// What it has made is no node, and goes on with a good one.
	wantWords(t, s.refuses(), "node n5 has not finished joining cluster", `run "bsmtpd cluster join`)
}

func (f fleet) takenName(t *testing.T) {
	s := newServer(t, 5)
	s.Set(harness.Settings{"node.name": "n2"})
	wantWords(t, s.refuses("--join", f[0].PeerAddr(), "--token", f[0].JoinToken()), "already has a member named n2")
}

// newDisk: whatever its service says, a node without its data does not begin anew.
func (f fleet) newDisk(t *testing.T) {
	s := f[2]
	s.Stop()
	if err := os.Rename(s.Data, s.Data+".old"); err != nil {
		t.Fatal(err)
	}
	wantWords(t, s.refuses(), "is missing or empty", `"bsmtpd cluster remove n3" on another node`)
	if err := os.Mkdir(s.Data, 0o700); err != nil {
		t.Fatal(err)
	}
	wantWords(t, s.refuses("--init"), "is missing or empty", "Check that its disk is mounted")
	if err := os.Remove(s.Data); err != nil { // nothing was put into it
		t.Fatal(err)
	}
	if err := os.Rename(s.Data+".old", s.Data); err != nil {
		t.Fatal(err)
	}
	s.Start()
	f.settled(t)
}

// otherAddress: a node that was off is looked for where it was, and says where it is.
func (f fleet) otherAddress(t *testing.T) {
	s := f[1]
	s.Stop()
	s.Set(harness.Settings{"node.cluster.listen": harness.FreeAddr(t, "127.0.1.2")})
	s.Start()
	f.settled(t)
	harness.Retry(t, "all see its new address", func() error {
		c, err := f[0].API.Cluster(t.Context())
		for _, m := range c.Members {
			if m.Node == s.Name() && m.Address == s.PeerAddr() {
				return err
			}
		}
		return fmt.Errorf("%+v, %v", c.Members, err)
	})
}

func (f fleet) foreigner(t *testing.T) {
	other := newServer(t, 3)
	other.InitCluster()
	other.Start()
	// It stands where n3 of this cluster is looked for.
	f[2].Stop()
	other.Stop()
	other.Set(harness.Settings{"node.cluster.listen": f[2].PeerAddr()})
	other.Start()
	harness.Retry(t, "the others see that it is none of theirs", func() error {
		c, err := f[0].API.Cluster(t.Context())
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
	// And with a token of its own cluster a member's directory stays what it is.
	token, err := other.API.MakeClusterToken(t.Context(), wire.ClusterTokenOrder{})
	if err != nil {
		t.Fatal(err)
	}
	words := f[2].refuses("--join", other.PeerAddr(), "--token", token.Token)
	wantWords(t, words, "belongs to node n3 of cluster", "but the token is for cluster", "specify another directory with --data")
	other.Stop()
	f[2].Start()
	f.settled(t)
}

func (f fleet) halfABackup(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "backup")
	f[1].CLI("cluster", "backup", file)
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for what, bad := range map[string]struct {
		text  []byte
		words string
	}{
		"half":    {whole[:len(whole)/2], "the backup is incomplete or damaged"},
		"nothing": {nil, "the backup is incomplete or damaged"},
		"a bit":   {append(append([]byte(nil), whole[:len(whole)/2]...), append([]byte{whole[len(whole)/2] ^ 1}, whole[len(whole)/2+1:]...)...), "the backup is incomplete or damaged"},
		"other":   {bytes.Repeat([]byte("this is no backup\n"), 100), "the backup is incomplete or damaged"},
	} {
		s := newServer(t, 6)
		if err := os.WriteFile(file+what, bad.text, 0o600); err != nil {
			t.Fatal(err)
		}
		r := s.Try("cluster", "restore", file+what, "--config", s.Config)
		if r.Code == 0 {
			t.Errorf("%s was restored: %s", what, r.Output())
		}
		wantWords(t, r.Output(), bad.words)
		if names, err := os.ReadDir(s.Data); err == nil && len(names) > 0 {
			t.Errorf("%s leaves %v", what, names)
		}
		// The same directory takes the whole one.
		if err := s.Try("cluster", "restore", file, "--config", s.Config).Err(); err != nil {
			t.Errorf("after %s: %v", what, err)
		}
	}
}

func (f fleet) directoryInUse(t *testing.T) {
	s := newServer(t, 6)
	s.Set(harness.Settings{"node.name": "n2", "node.data_dir": f[1].Data})
	wantWords(t, s.refuses(), "is in use by another bsmtpd process; stop it, or specify another data directory")
}

func (f fleet) copiedDirectory(t *testing.T) {
	f[2].Stop()
	s := newServer(t, 6)
	s.Set(harness.Settings{"node.name": "n3"})
	harness.MustRun(t, "cp", "-r", f[2].Data+"/.", s.Data)
	f[2].Start()
	f.settled(t)
	s.Launch()
	harness.Retry(t, "the copy hears why it stays alone", func() error {
		err := s.Readyz()
		if err == nil {
			t.Fatal("it is ready")
		}
		if !strings.Contains(err.Error(), "another process is already running as node n3 (at "+f[2].PeerAddr()+")") {
			return err
		}
		wantWords(t, err.Error(), "the data directory may have been copied, or the node started twice. Stop one")
		return nil
	})
	harness.Retry(t, "and so does who reads its log", func() error {
		if !strings.Contains(s.Log().String(), "this node has no leader and cannot store mail") {
			return fmt.Errorf("%s", s.Log().Tail(5))
		}
		return nil
	})
	s.Stop()
	f.settled(t)
}

func (f fleet) anotherName(t *testing.T) {
	f[2].Stop()
	s := newServer(t, 6)
	s.Set(harness.Settings{"node.data_dir": f[2].Data})
	wantWords(t, s.refuses(), `belongs to node "n3", but this is node "n6"; check node.name and node.data_dir`)
	f[2].Start()
	f.settled(t)
}

func (f fleet) removedNode(t *testing.T) {
	s := f[2]
	s.Stop()
	f[0].CLI("cluster", "remove", "n3")
	s.Launch()
	harness.Retry(t, "it hears that it was removed", func() error {
		err := s.Readyz()
		if err == nil {
			t.Fatal("it is ready")
		}
		if !strings.Contains(err.Error(), "node n3 was removed from cluster") {
			return err
		}
		wantWords(t, err.Error(), "its certificate is revoked", "and join with a new token")
		return nil
	})
	s.Stop()
	f[:2].settled(t)
	// With an empty directory and a token it comes back.
	if err := os.RemoveAll(s.Data); err != nil {
		t.Fatal(err)
	}
	s.Start("--join", f[0].PeerAddr(), "--token", f[0].JoinToken())
	f.settled(t)
}
