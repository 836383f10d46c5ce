package upgrade

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/api/wire"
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
	until(t, "all hold the same", func() error { // one that is busy answers with older rows
		for i, node := range f {
			got, err := node.api.Status(t.Context())
			if err != nil {
				return err
			}
			if i > 0 && (got.Messages != s.Messages || got.Bytes != s.Bytes) {
				return fmt.Errorf("%s holds %d messages, and another %d", node.name, got.Messages, s.Messages)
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
	for _, w := range []string{"restore the whole", "not sound", "panic", "://n"} {
		if strings.Contains(got, w) {
			t.Errorf("it said %q, which leads astray:\n%s", w, got)
		}
	}
}

// stranger is one more server, of which nothing is known.
func (f fleet) stranger(t *testing.T, number int) *server {
	return newServer(t, number)
}

func (f fleet) usedToken(t *testing.T) {
	token := f.token(t)
	s := f.stranger(t, 4)
	s.start("--join", f[0].link, "--token", token)
	s.stop()
	if out, err := s.tool("", "cluster", "remove", "n4", "--data", f[0].data); err != nil {
		t.Fatal(err, out)
	}
	// The removal withdrew the token; another one that is used up says by whom.
	wantWords(t, f.stranger(t, 5).refuses("--join", f[0].link, "--token", token), "does not know the token", `"bsmtpd cluster token"`)
	token = f.token(t)
	s = f.stranger(t, 4)
	s.start("--join", f[0].link, "--token", token)
	wantWords(t, f.stranger(t, 5).refuses("--join", f[1].link, "--token", token), "was used already, by node n4", `make a new one with "bsmtpd cluster token" on a member`)
	s.stop()
	if out, err := s.tool("", "cluster", "remove", "n4", "--data", f[0].data); err != nil {
		t.Fatal(err, out)
	}
}

func (f fleet) withdrawnToken(t *testing.T) {
	tok, err := f[0].api.MakeClusterToken(t.Context(), wire.ClusterTokenOrder{})
	if err == nil {
		err = f[1].api.DropClusterToken(t.Context(), tok.ID)
	}
	if err != nil {
		t.Fatal(err)
	}
	s := f.stranger(t, 5)
	wantWords(t, s.refuses("--join", f[2].link, "--token", tok.Token), "does not know the token "+tok.ID)
	// What it has made is no node, and goes on with a good one.
	wantWords(t, s.refuses(), "node n5 was not let into cluster", "go on with")
}

func (f fleet) takenName(t *testing.T) {
	s := f.stranger(t, 5)
	s.name = "n2"
	wantWords(t, s.refuses("--join", f[0].link, "--token", f.token(t)), "a member of cluster", "is named n2 already")
}

// newDisk: whatever its service says, a node without its data does not begin anew.
func (f fleet) newDisk(t *testing.T) {
	s := f[2]
	s.stop()
	if err := os.Rename(s.data, s.data+".old"); err != nil {
		t.Fatal(err)
	}
	wantWords(t, s.refuses(), "is new or empty", `"bsmtpd cluster remove n3" on another node`)
	if err := os.Mkdir(s.data, 0o700); err != nil {
		t.Fatal(err)
	}
	wantWords(t, s.refuses("--init"), "is new or empty", "If its disk is not mounted, mount it")
	if err := os.Remove(s.data); err != nil { // nothing was put into it
		t.Fatal(err)
	}
	if err := os.Rename(s.data+".old", s.data); err != nil {
		t.Fatal(err)
	}
	s.start()
	f.settled(t)
}

// otherAddress: a node that was off is looked for where it was, and says where it is.
func (f fleet) otherAddress(t *testing.T) {
	s := f[1]
	s.stop()
	s.link = free(t, "127.0.1.2")
	s.start()
	f.settled(t)
	until(t, "all see its new address", func() error {
		c, err := f[0].api.Cluster(t.Context())
		for _, m := range c.Members {
			if m.Node == s.name && m.Address == s.link {
				return err
			}
		}
		return fmt.Errorf("%+v, %v", c.Members, err)
	})
}

func (f fleet) foreigner(t *testing.T) {
	other := f.stranger(t, 3)
	other.found()
	other.start()
	// It stands where n3 of this cluster is looked for.
	f[2].stop()
	other.stop()
	own := other.link
	other.link = f[2].link
	other.start()
	until(t, "the others see that it is none of theirs", func() error {
		c, err := f[0].api.Cluster(t.Context())
		if err != nil {
			return err
		}
		for _, m := range c.Members {
			if m.Node == "n3" && !m.Reachable && strings.Contains(fmt.Sprint(m.Reasons), "is not from the authority of this cluster") {
				return nil
			}
		}
		return fmt.Errorf("%+v", c.Members)
	})
	// And with a token of its own cluster a member's directory stays what it is.
	token, err := other.api.MakeClusterToken(t.Context(), wire.ClusterTokenOrder{})
	if err != nil {
		t.Fatal(err)
	}
	words := f[2].refuses("--join", other.link, "--token", token.Token)
	wantWords(t, words, "is that of node n3 of cluster", "and the token is for cluster", "name another directory with --data")
	other.stop()
	other.link = own
	f[2].start()
	f.settled(t)
}

func (f fleet) halfABackup(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "backup")
	if out, err := f[1].tool("", "cluster", "backup", file, "--data", f[1].data); err != nil {
		t.Fatal(err, out)
	}
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for what, bad := range map[string]struct {
		text  []byte
		words string
	}{
		"half":    {whole[:len(whole)/2], "the backup is not whole"},
		"nothing": {nil, "the backup is not whole"},
		"a bit":   {append(append([]byte(nil), whole[:len(whole)/2]...), append([]byte{whole[len(whole)/2] ^ 1}, whole[len(whole)/2+1:]...)...), "the backup is not whole"},
		"other":   {bytes.Repeat([]byte("this is no backup\n"), 100), "the backup is not whole"},
	} {
		s := f.stranger(t, 6)
		if err := os.WriteFile(file+what, bad.text, 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := s.tool("", append([]string{"cluster", "restore", file + what}, s.settings()...)...)
		if err == nil {
			t.Errorf("%s was restored: %s", what, out)
		}
		wantWords(t, out, bad.words)
		if names, err := os.ReadDir(s.data); err == nil && len(names) > 0 {
			t.Errorf("%s leaves %v", what, names)
		}
		// The same directory takes the whole one.
		if out, err := s.tool("", append([]string{"cluster", "restore", file}, s.settings()...)...); err != nil {
			t.Errorf("after %s: %v\n%s", what, err, out)
		}
	}
}

func (f fleet) directoryInUse(t *testing.T) {
	s := f.stranger(t, 6)
	s.name, s.data = "n2", f[1].data
	wantWords(t, s.refuses(), "is in use by another bsmtpd; stop that one, or name another data directory")
}

func (f fleet) copiedDirectory(t *testing.T) {
	f[2].stop()
	s := f.stranger(t, 6)
	s.name = "n3"
	if out, err := exec.Command("cp", "-r", f[2].data+"/.", s.data).CombinedOutput(); err != nil {
		t.Fatal(err, string(out))
	}
	f[2].start()
	f.settled(t)
	s.launch()
	until(t, "the copy hears why it stays alone", func() error {
		err := s.readyz()
		if err == nil {
			t.Fatal("it is ready")
		}
		if !strings.Contains(err.Error(), "another process is node n3 already (the one at "+f[2].link+")") {
			return err
		}
		wantWords(t, err.Error(), "was the data directory copied, or the node started twice? Stop one")
		return nil
	})
	until(t, "and so does who reads its log", func() error {
		if !strings.Contains(s.log.String(), "this node has no leader: no mail can be stored") {
			return fmt.Errorf("%s", s.log.Tail(5))
		}
		return nil
	})
	s.stop()
	f.settled(t)
}

func (f fleet) anotherName(t *testing.T) {
	f[2].stop()
	s := f.stranger(t, 6)
	s.data = f[2].data
	wantWords(t, s.refuses(), `belongs to node "n3", and this is node "n6": check node.name and node.data_dir`)
	f[2].start()
	f.settled(t)
}

func (f fleet) removedNode(t *testing.T) {
	s := f[2]
	s.stop()
	if out, err := s.tool("", "cluster", "remove", "n3", "--data", f[0].data); err != nil {
		t.Fatal(err, out)
	}
	s.launch()
	until(t, "it hears that it was removed", func() error {
		err := s.readyz()
		if err == nil {
			t.Fatal("it is ready")
		}
		if !strings.Contains(err.Error(), "node n3 was removed from cluster") {
			return err
		}
		wantWords(t, err.Error(), "its certificate is revoked", "empty its data directory and let it join with a new token")
		return nil
	})
	s.stop()
	f[:2].settled(t)
	// With an empty directory and a token it comes back.
	if err := os.RemoveAll(s.data); err != nil {
		t.Fatal(err)
	}
	s.start("--join", f[0].link, "--token", f.token(t))
	f.settled(t)
}
