package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/nodes"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// nodes is a cluster of n1, which leads, and n2.
type fakeCluster struct {
	remembers string   // of a backup
	said      []string // what was asked, in short
	gone      bool     // n2 was removed
	backup    string
	claims    int64         // bytes that a backup says to have; 0: as many as it has
	breaks    error         // a backup ends with it
	waits     chan struct{} // a backup waits for it
	refused   error
}

var _ nodes.Cluster = (*fakeCluster)(nil)

func (n *fakeCluster) note(format string, args ...any) {
	n.said = append(n.said, fmt.Sprintf(format, args...))
}

func (n *fakeCluster) State(context.Context) (wire.Cluster, error) {
	s := wire.Cluster{Cluster: "c1", Node: "n1", Leader: "n1", Term: 3, Speaks: 2, Members: []wire.ClusterMember{
		{Node: "n1", Address: "192.0.2.1:2600", Role: wire.RoleLeader, Reachable: true, Term: 3, Applied: 100, DiskFree: 1 << 30, Version: "1.0", Speaks: 2, Ready: true}}}
	if !n.gone {
		s.Members = append(s.Members, wire.ClusterMember{Node: "n2", Address: "192.0.2.2:2600", Role: wire.RoleVoter, LastContactMS: -1, Reasons: []string{"it does not answer"}})
	}
	return s, n.refused
}

func (n *fakeCluster) CreateToken(_ context.Context, uses int, life time.Duration, by string) (wire.ClusterToken, error) {
	n.note("token for %d, %s, by %s", uses, life, by)
	return wire.ClusterToken{ID: "ab", Uses: uses, Expires: time.Unix(1, 0).Add(life).UTC(), Token: "bsmtpd1_secret"}, n.refused
}

func (n *fakeCluster) Tokens(context.Context) ([]wire.ClusterToken, error) {
	return []wire.ClusterToken{{ID: "ab", Uses: 2, Used: []string{"n2"}, Token: "told by mistake"}}, n.refused
}

func (n *fakeCluster) RevokeToken(_ context.Context, id, by string) error {
	n.note("drop %s by %s", id, by)
	return n.refused
}

func (n *fakeCluster) Remove(_ context.Context, node, by, reason string) (wire.ClusterRemoved, error) {
	if node != "n2" {
		return wire.ClusterRemoved{}, mail.Fail(mail.NotFound, "there is no member "+node)
	}
	n.note("remove %s by %s: %s", node, by, reason)
	n.gone = true
	return wire.ClusterRemoved{Node: node, Tokens: []string{"ab"}}, n.refused
}

func (n *fakeCluster) Transfer(_ context.Context, to string) (string, error) {
	n.note("transfer to %q", to)
	return "n2", n.refused
}

func (n *fakeCluster) Rotate(_ context.Context, by, reason string) (wire.ClusterRotated, error) {
	n.note("rotate by %s: %s", by, reason)
	return wire.ClusterRotated{Tokens: []string{"ab"}, Pending: []string{"n2"}}, n.refused
}

func (n *fakeCluster) Snapshot(context.Context) error { n.note("snapshot"); return n.refused }

func (n *fakeCluster) StepBack(_ context.Context, by string) (int, error) {
	n.note("downgrade by %s", by)
	return 7, n.refused
}

func (n *fakeCluster) RecordBackup(_ context.Context, by string, bytes int64) error {
	n.remembers = fmt.Sprintf("%d bytes by %s", bytes, by)
	return n.refused
}

func (n *fakeCluster) Backup(context.Context) (io.ReadCloser, int64, error) {
	if n.waits != nil {
		<-n.waits
	}
	size := n.claims
	if size == 0 {
		size = int64(len(n.backup))
	}
	return io.NopCloser(io.MultiReader(strings.NewReader(n.backup), broken{n.breaks})), size, n.refused
}

type broken struct{ err error }

func (b broken) Read([]byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	return 0, io.EOF
}

// clustered is a town whose node has others.
func clustered(t *testing.T) (*town, *fakeCluster) {
	w, n := newTown(t), &fakeCluster{}
	w.setDeps(func(d *Deps) { d.Cluster = n })
	return w, n
}

func TestAnOperatorSeesAndChangesTheMembers(t *testing.T) {
	w, n := clustered(t)
	c, err := w.admin.Cluster(w.ctx())
	if err != nil || c.Leader != "n1" || len(c.Members) != 2 || c.Members[1].Reasons[0] != "it does not answer" {
		t.Fatal(c, err)
	}
	if tok, err := w.admin.MakeClusterToken(w.ctx(), wire.ClusterTokenOrder{}); err != nil || tok.Token != "bsmtpd1_secret" {
		t.Fatal(tok, err)
	}
	if _, err := w.admin.MakeClusterToken(w.ctx(), wire.ClusterTokenOrder{Uses: 4, LifeSeconds: 600}); err != nil {
		t.Fatal(err)
	}
	_, err = w.admin.MakeClusterToken(w.ctx(), wire.ClusterTokenOrder{Uses: 101})
	wantKind(t, err, mail.Invalid, "uses")
	_, err = w.admin.MakeClusterToken(w.ctx(), wire.ClusterTokenOrder{LifeSeconds: 5})
	wantKind(t, err, mail.Invalid, "life_seconds")
	all, err := w.admin.ClusterTokens(w.ctx())
	if err != nil || len(all) != 1 || all[0].Token != "" || all[0].Used[0] != "n2" {
		t.Fatal(all, err)
	}
	if err := w.admin.DropClusterToken(w.ctx(), "ab"); err != nil {
		t.Fatal(err)
	}
	if l, err := w.admin.Transfer(w.ctx(), "n2"); err != nil || l.Leader != "n2" {
		t.Fatal(l, err)
	}
	if err := w.admin.Snapshot(w.ctx()); err != nil {
		t.Fatal(err)
	}
	if r, err := w.admin.Rotate(w.ctx(), "stolen"); err != nil || r.Tokens[0] != "ab" || r.Pending[0] != "n2" {
		t.Fatal(r, err)
	}
	if d, err := w.admin.Downgrade(w.ctx()); err != nil || d.Changed != 7 {
		t.Fatal(d, err)
	}
	if r, err := w.admin.RemoveMember(w.ctx(), "n2", "it burned"); err != nil || r.Tokens[0] != "ab" {
		t.Fatal(r, err)
	}
	_, err = w.admin.RemoveMember(w.ctx(), "n9", "")
	wantKind(t, err, mail.NotFound, "n9")
	if c, _ := w.admin.Cluster(w.ctx()); len(c.Members) != 1 {
		t.Error(c.Members)
	}
	want := []string{"token for 1, 1h0m0s, by ", "token for 4, 10m0s, by ", "drop ab by ", `transfer to "n2"`, "snapshot", "rotate by ", "downgrade by ", "remove n2 by "}
	for i, s := range n.said {
		if i >= len(want) || !strings.HasPrefix(s, want[i]) || strings.Contains(want[i], " by ") && !strings.Contains(s, "admin.sock") {
			t.Errorf("%d: %s", i, s)
		}
	}
	if len(n.said) != len(want) || !strings.HasSuffix(n.said[7], ": it burned") {
		t.Error(n.said)
	}
	n.refused = mail.Fail(mail.Unavailable, "no leader")
	_, err = w.admin.Transfer(w.ctx(), "")
	wantKind(t, err, mail.Unavailable, "no leader")
}

func TestTheClusterIsForAdministrators(t *testing.T) {
	w, _ := clustered(t)
	if err := w.tokens("dash read "+digest("r"), "portal admin "+digest("a")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		token, method, path string
		code                int
	}{
		{"r", "GET", "/cluster", 200}, {"r", "GET", "/cluster/tokens", 403}, {"r", "GET", "/cluster/backup", 403},
		{"r", "POST", "/cluster/snapshot", 403}, {"r", "DELETE", "/cluster/members/n2", 403},
		{"a", "GET", "/cluster/tokens", 200}, {"a", "GET", "/cluster/backup", 200},
	} {
		code, text := w.raw(w.tcp.URL, c.method, wire.Prefix+c.path, "", "Authorization", "Bearer "+c.token)
		if code != c.code {
			t.Errorf("token %q %s %s: %d %s, want %d", c.token, c.method, c.path, code, text, c.code)
		}
	}
}

func TestABackupIsWholeOrAnError(t *testing.T) {
	w, n := clustered(t)
	n.backup = strings.Repeat("all the mail ", 100_000)
	var got bytes.Buffer
	var last, total int64
	fetched, err := w.admin.Backup(w.ctx(), &got, func(d, t int64) { last, total = d, t })
	size := fetched.Bytes
	if err != nil || got.String() != n.backup || size != int64(got.Len()) || last != size || total != size {
		t.Fatal(size, err, last, total)
	}
	n.breaks = errors.New("the disk is gone")
	if want := fmt.Sprintf("%d bytes by ", len(n.backup)); !strings.HasPrefix(n.remembers, want) {
		t.Errorf("the cluster remembers %q, not %q", n.remembers, want)
	}
	n.claims = int64(len(n.backup)) + 1
	_, err = w.admin.Backup(w.ctx(), &got, nil)
	wantKind(t, err, mail.Unavailable, "was interrupted after")
	n.breaks = nil // it ends early, and does not say so
	_, err = w.admin.Backup(w.ctx(), &got, nil)
	wantKind(t, err, mail.Unavailable, "was interrupted after")
	n.claims = 0
	_, err = w.admin.Backup(w.ctx(), full{}, nil)
	if err == nil || !strings.Contains(err.Error(), "write the backup: no space") {
		t.Error(err)
	}
	for len(w.server.resources.cluster.BackupSlots) > 0 { // the server hears of it later
		time.Sleep(time.Millisecond)
	}
	n.refused = mail.Fail(mail.LowSpace, "no room to keep the rows of this moment")
	_, err = w.admin.Backup(w.ctx(), &got, nil)
	wantKind(t, err, mail.LowSpace, "no room")
	n.refused = nil
	if _, err = w.admin.Backup(w.ctx(), &got, nil); err != nil { // none has kept its place
		t.Error(err)
	}
}

type full struct{}

func (full) Write([]byte) (int, error) { return 0, errors.New("no space") }

func TestBackupsTakeTurns(t *testing.T) {
	w, n := clustered(t)
	n.backup, n.waits = "x", make(chan struct{})
	first := make(chan error)
	go func() {
		_, err := w.admin.Backup(w.ctx(), io.Discard, nil)
		first <- err
	}()
	for len(w.server.resources.cluster.BackupSlots) == 0 {
		time.Sleep(time.Millisecond)
	}
	_, err := w.admin.Backup(w.ctx(), io.Discard, nil)
	wantKind(t, err, mail.Limit, "already running")
	close(n.waits)
	if err := <-first; err != nil {
		t.Error(err)
	}
}

func TestAServerWithoutAClusterSaysSo(t *testing.T) {
	w := newTown(t)
	_, err := w.admin.Cluster(w.ctx())
	wantKind(t, err, mail.Conflict, "not part of a cluster")
	_, err = w.admin.Backup(w.ctx(), io.Discard, nil)
	wantKind(t, err, mail.Conflict, "not part of a cluster")
}
