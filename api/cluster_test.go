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

// fakeCluster is a cluster of the leader n1 and the follower n2.
type fakeCluster struct {
	lastBackup  string   // the arguments of the last RecordBackup
	calls       []string // summaries of the calls received
	removed     bool     // n2 was removed
	backup      string
	backupSize  int64         // the size that Backup reports; 0 means the real size
	backupErr   error         // returned at the end of the backup stream
	backupReady chan struct{} // if not nil, Backup waits to receive from it
	err         error
}

var _ nodes.Cluster = (*fakeCluster)(nil)

func (fc *fakeCluster) record(format string, args ...any) {
	fc.calls = append(fc.calls, fmt.Sprintf(format, args...))
}

func (fc *fakeCluster) State(context.Context) (wire.Cluster, error) {
	s := wire.Cluster{Cluster: "c1", Node: "n1", Leader: "n1", Term: 3, Speaks: 2, Members: []wire.ClusterMember{
		{Node: "n1", Address: "192.0.2.1:2600", Role: wire.RoleLeader, Reachable: true, Term: 3, Applied: 100, DiskFree: 1 << 30, Version: "1.0", Speaks: 2, Ready: true}}}
	if !fc.removed {
		s.Members = append(s.Members, wire.ClusterMember{Node: "n2", Address: "192.0.2.2:2600", Role: wire.RoleVoter, LastContactMS: -1, Reasons: []string{"it does not answer"}})
	}
	return s, fc.err
}

func (fc *fakeCluster) CreateToken(_ context.Context, uses int, lifetime time.Duration, by string) (wire.ClusterToken, error) {
	fc.record("token for %d, %s, by %s", uses, lifetime, by)
	return wire.ClusterToken{ID: "ab", Uses: uses, Expires: time.Unix(1, 0).Add(lifetime).UTC(), Token: "bsmtpd1_secret"}, fc.err
}

func (fc *fakeCluster) Tokens(context.Context) ([]wire.ClusterToken, error) {
	return []wire.ClusterToken{{ID: "ab", Uses: 2, Used: []string{"n2"}, Token: "told by mistake"}}, fc.err
}

func (fc *fakeCluster) RevokeToken(_ context.Context, id, by string) error {
	fc.record("drop %s by %s", id, by)
	return fc.err
}

func (fc *fakeCluster) Remove(_ context.Context, node, by, reason string, force bool) (wire.ClusterRemoved, error) {
	if node == "n1" && !force {
		return wire.ClusterRemoved{}, mail.Fail(mail.Conflict, "n3 is down")
	}
	if node == "n1" {
		return wire.ClusterRemoved{Node: node}, nil
	}
	if node != "n2" {
		return wire.ClusterRemoved{}, mail.Fail(mail.NotFound, "there is no member "+node)
	}
	fc.record("remove %s by %s: %s", node, by, reason)
	fc.removed = true
	return wire.ClusterRemoved{Node: node, Tokens: []string{"ab"}}, fc.err
}

func (fc *fakeCluster) Transfer(_ context.Context, to string) (string, error) {
	fc.record("transfer to %q", to)
	return "n2", fc.err
}

func (fc *fakeCluster) Rotate(_ context.Context, by, reason string) (wire.ClusterRotated, error) {
	fc.record("rotate by %s: %s", by, reason)
	return wire.ClusterRotated{Tokens: []string{"ab"}, Pending: []string{"n2"}}, fc.err
}

func (fc *fakeCluster) Snapshot(context.Context) error { fc.record("snapshot"); return fc.err }

func (fc *fakeCluster) Finalize(_ context.Context, by string) (wire.ClusterFinalized, error) {
	fc.record("finalize by %s", by)
	return wire.ClusterFinalized{Changed: true}, nil
}

func (fc *fakeCluster) RecordBackup(_ context.Context, by string, bytes int64) error {
	fc.lastBackup = fmt.Sprintf("%d bytes by %s", bytes, by)
	return fc.err
}

func (fc *fakeCluster) Backup(context.Context) (io.ReadCloser, int64, error) {
	if fc.backupReady != nil {
		<-fc.backupReady
	}
	size := fc.backupSize
	if size == 0 {
		size = int64(len(fc.backup))
	}
	return io.NopCloser(io.MultiReader(strings.NewReader(fc.backup), errReader{fc.backupErr})), size, fc.err
}

type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}
	return 0, io.EOF
}

// newClusterFixture returns a fixture with a fakeCluster.
func newClusterFixture(t *testing.T) (*fixture, *fakeCluster) {
	fx, fc := newFixture(t), &fakeCluster{}
	fx.setDeps(func(d *Deps) { d.Cluster = fc })
	return fx, fc
}

func TestAnOperatorSeesAndChangesTheMembers(t *testing.T) {
	fx, fc := newClusterFixture(t)
	c, err := fx.admin.Cluster(fx.ctx())
	if err != nil || c.Leader != "n1" || len(c.Members) != 2 || c.Members[1].Reasons[0] != "it does not answer" {
		t.Fatal(c, err)
	}
	if tok, err := fx.admin.CreateClusterToken(fx.ctx(), wire.ClusterTokenRequest{}); err != nil || tok.Token != "bsmtpd1_secret" {
		t.Fatal(tok, err)
	}
	if _, err := fx.admin.CreateClusterToken(fx.ctx(), wire.ClusterTokenRequest{Uses: 4, LifeSeconds: 600}); err != nil {
		t.Fatal(err)
	}
	_, err = fx.admin.CreateClusterToken(fx.ctx(), wire.ClusterTokenRequest{Uses: 101})
	wantKind(t, err, mail.Invalid, "uses")
	_, err = fx.admin.CreateClusterToken(fx.ctx(), wire.ClusterTokenRequest{LifeSeconds: 5})
	wantKind(t, err, mail.Invalid, "life_seconds")
	all, err := fx.admin.ClusterTokens(fx.ctx())
	if err != nil || len(all) != 1 || all[0].Token != "" || all[0].Used[0] != "n2" {
		t.Fatal(all, err)
	}
	if err := fx.admin.RevokeClusterToken(fx.ctx(), "ab"); err != nil {
		t.Fatal(err)
	}
	if l, err := fx.admin.Transfer(fx.ctx(), "n2"); err != nil || l.Leader != "n2" {
		t.Fatal(l, err)
	}
	if err := fx.admin.Snapshot(fx.ctx()); err != nil {
		t.Fatal(err)
	}
	if r, err := fx.admin.RotateCA(fx.ctx(), "stolen"); err != nil || r.Tokens[0] != "ab" || r.Pending[0] != "n2" {
		t.Fatal(r, err)
	}
	if f, err := fx.admin.Finalize(fx.ctx()); err != nil || !f.Changed {
		t.Errorf("%+v, %v", f, err)
	}
	if r, err := fx.admin.RemoveMember(fx.ctx(), "n2", "it burned"); err != nil || r.Tokens[0] != "ab" {
		t.Fatal(r, err)
	}
	if _, err := fx.admin.RemoveMember(fx.ctx(), "n1", ""); mail.KindOf(err) != mail.Conflict {
		t.Errorf("a removal that costs the quorum: %v", err)
	}
	if _, err := fx.admin.ForceRemoveMember(fx.ctx(), "n1", ""); err != nil {
		t.Errorf("a forced removal: %v", err)
	}
	_, err = fx.admin.RemoveMember(fx.ctx(), "n9", "")
	wantKind(t, err, mail.NotFound, "n9")
	if c, _ := fx.admin.Cluster(fx.ctx()); len(c.Members) != 1 {
		t.Error(c.Members)
	}
	want := []string{"token for 1, 1h0m0s, by ", "token for 4, 10m0s, by ", "drop ab by ", `transfer to "n2"`, "snapshot", "rotate by ", "finalize by ", "remove n2 by "}
	for i, s := range fc.calls {
		if i >= len(want) || !strings.HasPrefix(s, want[i]) || strings.Contains(want[i], " by ") && !strings.Contains(s, "admin.sock") {
			t.Errorf("%d: %s", i, s)
		}
	}
	if len(fc.calls) != len(want) || !strings.HasSuffix(fc.calls[7], ": it burned") {
		t.Error(fc.calls)
	}
	fc.err = mail.Fail(mail.Unavailable, "no leader")
	_, err = fx.admin.Transfer(fx.ctx(), "")
	wantKind(t, err, mail.Unavailable, "no leader")
}

func TestTheClusterIsForAdministrators(t *testing.T) {
	fx, _ := newClusterFixture(t)
	if err := fx.setTokens("dash read "+digest("r"), "portal admin "+digest("a")); err != nil {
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
		code, text := fx.rawRequest(fx.tcp.URL, c.method, wire.Prefix+c.path, "", "Authorization", "Bearer "+c.token)
		if code != c.code {
			t.Errorf("token %q %s %s: %d %s, want %d", c.token, c.method, c.path, code, text, c.code)
		}
	}
}

func TestABackupIsWholeOrAnError(t *testing.T) {
	fx, fc := newClusterFixture(t)
	fc.backup = strings.Repeat("all the mail ", 100_000)
	var got bytes.Buffer
	var last, total int64
	fetched, err := fx.admin.Backup(fx.ctx(), &got, func(d, t int64) { last, total = d, t })
	size := fetched.Bytes
	if err != nil || got.String() != fc.backup || size != int64(got.Len()) || last != size || total != size {
		t.Fatal(size, err, last, total)
	}
	fc.backupErr = errors.New("the disk is gone")
	if want := fmt.Sprintf("%d bytes by ", len(fc.backup)); !strings.HasPrefix(fc.lastBackup, want) {
		t.Errorf("the cluster remembers %q, not %q", fc.lastBackup, want)
	}
	fc.backupSize = int64(len(fc.backup)) + 1
	_, err = fx.admin.Backup(fx.ctx(), &got, nil)
	wantKind(t, err, mail.Unavailable, "was interrupted after")
	fc.backupErr = nil // the stream is truncated without an error
	_, err = fx.admin.Backup(fx.ctx(), &got, nil)
	wantKind(t, err, mail.Unavailable, "was interrupted after")
	fc.backupSize = 0
	_, err = fx.admin.Backup(fx.ctx(), fullWriter{}, nil)
	if err == nil || !strings.Contains(err.Error(), "write the backup: no space") {
		t.Error(err)
	}
	slots := fx.server.resources.cluster.BackupSlots
	slots <- struct{}{} // waits until the handler has noticed the disconnect and returned the only slot
	<-slots
	fc.err = mail.Fail(mail.LowSpace, "no room to keep the rows of this moment")
	_, err = fx.admin.Backup(fx.ctx(), &got, nil)
	wantKind(t, err, mail.LowSpace, "no room")
	fc.err = nil
	if _, err = fx.admin.Backup(fx.ctx(), &got, nil); err != nil { // no failed backup has leaked its slot
		t.Error(err)
	}
}

type fullWriter struct{}

func (fullWriter) Write([]byte) (int, error) { return 0, errors.New("no space") }

func TestOnlyOneBackupRunsAtATime(t *testing.T) {
	fx, fc := newClusterFixture(t)
	fc.backup, fc.backupReady = "x", make(chan struct{})
	first := make(chan error)
	go func() {
		_, err := fx.admin.Backup(fx.ctx(), io.Discard, nil)
		first <- err
	}()
	for len(fx.server.resources.cluster.BackupSlots) == 0 {
		time.Sleep(time.Millisecond)
	}
	_, err := fx.admin.Backup(fx.ctx(), io.Discard, nil)
	wantKind(t, err, mail.Limit, "already running")
	close(fc.backupReady)
	if err := <-first; err != nil {
		t.Error(err)
	}
}

func TestAServerWithoutAClusterSaysSo(t *testing.T) {
	fx := newFixture(t)
	_, err := fx.admin.Cluster(fx.ctx())
	wantKind(t, err, mail.Conflict, "not part of a cluster")
	_, err = fx.admin.Backup(fx.ctx(), io.Discard, nil)
	wantKind(t, err, mail.Conflict, "not part of a cluster")
}
