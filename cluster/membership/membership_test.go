package membership

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// fixture is an in-memory state store with helpers for the membership operations of operators and nodes.
type fixture struct {
	t      testing.TB
	store  *kv.Store
	now    mail.Time
	random *rand.ChaCha8
	ca     *pki.Authority
	issued int // number of certificates issued
}

func newFixture(t testing.TB) *fixture {
	t.Helper()
	s, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	f := &fixture{t: t, store: s, now: mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC)), random: rand.NewChaCha8([32]byte{1})}
	if f.ca, err = pki.NewAuthority(f.random, "c1", f.now.Std()); err != nil {
		t.Fatal(err)
	}
	return f
}

// newClusterFixture returns a fixture whose cluster has the single member n1.
func newClusterFixture(t testing.TB) *fixture {
	f := newFixture(t)
	if err := f.initCluster("n1"); err != nil {
		t.Fatal(err)
	}
	return f
}

// do advances the clock by one second and applies one command.
func (f *fixture) do(fn func(tx kv.Tx) error) error {
	f.t.Helper()
	f.now = f.now.Add(time.Second)
	tx := f.store.Begin()
	overlay := kv.NewOverlay(tx)
	err := fn(overlay)
	if err == nil {
		err = overlay.Apply()
	}
	if cerr := tx.Commit(); cerr != nil {
		f.t.Fatal(cerr)
	}
	return err
}

func (f *fixture) reader() Reader { return Reader{R: f.store} }

func key(name string) []byte { sum := sha256.Sum256([]byte(name)); return sum[:] }

func (f *fixture) nextSerial() string { f.issued++; return fmt.Sprintf("%032x", f.issued) }

func (f *fixture) initCluster(node string) error {
	pem, err := f.ca.MarshalPEM()
	if err != nil {
		f.t.Fatal(err)
	}
	cmd := InitCluster{Cluster: "c1", Authority: pem, FirstMember: Member{Node: node, Address: node + ":25", Serial: f.nextSerial(), Key: key(node), NotAfter: f.now.Add(pki.NodeCertLifetime)}}
	if err := cmd.Check(); err != nil {
		f.t.Fatal(err)
	}
	return f.do(func(tx kv.Tx) error { return cmd.Apply(tx, f.now) })
}

func (f *fixture) newToken(uses int, lifetime time.Duration) pki.TokenRecord {
	f.t.Helper()
	_, rec, err := pki.NewToken(f.random, "c1", pki.FingerprintOf(f.ca.Cert), uses, f.now.Add(lifetime).Std())
	if err == nil {
		err = f.do(func(tx kv.Tx) error { return PutToken{Token: rec, By: "op"}.Apply(tx, f.now) })
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return rec
}

// admitCmd returns the Admit command for a node. It is based on the given token record, which may be outdated.
func (f *fixture) admitCmd(node, keyName string, token pki.TokenRecord) Admit {
	token.Used = append(slices.Clone(token.Used), pki.TokenUse{Node: node, Key: key(keyName), At: f.now})
	return Admit{Node: node, Address: node + ".example:26", Protocol: 2, Version: "1.0", Key: key(keyName), Serial: f.nextSerial(), NotAfter: f.now.Add(pki.NodeCertLifetime), Token: token}
}

func (f *fixture) admit(a Admit) (AdmitResult, error) {
	var out AdmitResult
	err := f.do(func(tx kv.Tx) (err error) { out, err = a.Apply(tx, f.now); return })
	return out, err
}

func (f *fixture) join(node string) Member {
	f.t.Helper()
	a, err := f.admit(f.admitCmd(node, node, f.newToken(1, time.Hour)))
	if err != nil {
		f.t.Fatal(err)
	}
	return a.Member
}

func (f *fixture) put(p PutMember) error {
	return f.do(func(tx kv.Tx) error { _, err := p.Apply(tx, f.now); return err })
}

func (f *fixture) remove(node string) (RemoveResult, error) {
	var out RemoveResult
	err := f.do(func(tx kv.Tx) (err error) { out, err = RemoveMember{Node: node, By: "op"}.Apply(tx, f.now); return })
	return out, err
}

func (f *fixture) names() string {
	f.t.Helper()
	all, err := f.reader().Members()
	if err != nil {
		f.t.Fatal(err)
	}
	var out []string
	for _, m := range all {
		out = append(out, m.Node)
	}
	return strings.Join(out, " ")
}

// isTrusted checks a certificate against the revocations in the same way as cluster/link.
func (f *fixture) isTrusted(node, serial string) bool {
	f.t.Helper()
	names, serials, err := f.reader().Revoked()
	if err != nil {
		f.t.Fatal(err)
	}
	return !pki.RevokedSet(names, serials)(pki.Peer{Node: node, Serial: serial})
}

func (f *fixture) wantError(err error, kind mail.Kind, want string) {
	f.t.Helper()
	if mail.KindOf(err) != kind || !strings.Contains(fmt.Sprint(err), want) {
		f.t.Errorf("got %v (%v); want kind %v and %q", err, mail.KindOf(err), kind, want)
	}
}

func TestClusterIsInitializedOnce(t *testing.T) {
	f := newFixture(t)
	if _, ok, err := f.reader().Authority(); ok || err != nil {
		t.Fatal(ok, err)
	}
	_, rec, _ := pki.NewToken(f.random, "c1", pki.Fingerprint{}, 1, f.now.Add(time.Hour).Std())
	f.wantError(f.do(func(tx kv.Tx) error { return PutToken{Token: rec}.Apply(tx, f.now) }), mail.Conflict, "node.cluster.listen")
	if err := f.initCluster("n1"); err != nil {
		t.Fatal(err)
	}
	pem, ok, err := f.reader().Authority()
	if _, perr := pki.ParseAuthority(pem, "c1"); !ok || err != nil || perr != nil {
		t.Fatal(ok, err, perr)
	}
	f.wantError(f.initCluster("n2"), mail.Exists, "already has a CA")
	if got := f.names(); got != "n1" {
		t.Errorf("members %s", got)
	}
}

// A rescued node has cleared its membership records outside the log. A node that joins it replays the whole log,
// including the old members, and must end up with the same records.
func TestInitAfterRescueGivesSameStateEverywhere(t *testing.T) {
	rescued, later := newClusterFixture(t), newClusterFixture(t)
	for _, f := range []*fixture{rescued, later} {
		f.join("a")
		f.newToken(1, time.Hour)
		if _, err := f.remove("a"); err != nil {
			t.Fatal(err)
		}
		f.join("b")
	}
	if err := rescued.do(deleteAll); err != nil {
		t.Fatal(err)
	}
	later.now = rescued.now
	cmd := InitCluster{Cluster: "c2", Authority: []byte("of c2"), FirstMember: Member{Node: "b", Address: "b:25", Serial: "s", Key: key("b"), NotAfter: rescued.now.Add(pki.NodeCertLifetime)}}
	var all []string
	for _, f := range []*fixture{rescued, later} {
		if err := f.do(func(tx kv.Tx) error { return cmd.Apply(tx, f.now) }); err != nil {
			t.Fatal(err)
		}
		var err error
		text := ""
		for k, v := range f.store.Scan([]byte(Prefix), kv.PrefixEnd([]byte(Prefix)), &err) {
			text += fmt.Sprintf("%q %x\n", k, v)
		}
		all = append(all, text)
	}
	if all[0] != all[1] || strings.Count(all[0], "\n") != 2 {
		t.Errorf("the rescued node has\n%sand the one that came later\n%s", all[0], all[1])
	}
}

// Two nodes race for a single-use token. Both requests were granted based on the same token record.
func TestSingleUseTokenAdmitsOneOfTwoRacingNodes(t *testing.T) {
	f := newClusterFixture(t)
	token := f.newToken(1, time.Hour)
	a, b := f.admitCmd("a", "a", token), f.admitCmd("b", "b", token)
	if _, err := f.admit(a); err != nil {
		t.Fatal(err)
	}
	_, err := f.admit(b)
	f.wantError(err, mail.Denied, "has just been used by node a")
	var r *pki.AuthError
	if !errors.As(err, &r) || r.Reason != pki.TokenExhausted {
		t.Errorf("refused as %#v", err)
	}
	if got := f.names(); got != "a n1" {
		t.Errorf("members %s", got)
	}
	// A token with two uses admits both nodes, although neither command includes the other's use.
	token = f.newToken(2, time.Hour)
	for _, n := range []string{"d", "e"} {
		if _, err := f.admit(f.admitCmd(n, n, token)); err != nil {
			t.Error(err)
		}
	}
	if rec, _, _ := f.reader().Token(token.ID); len(rec.Used) != 2 {
		t.Errorf("the token was used %d times", len(rec.Used))
	}
}

func TestANameBelongsToOneKey(t *testing.T) {
	f := newClusterFixture(t)
	token := f.newToken(2, time.Hour)
	first, other := f.admitCmd("a", "key 1", token), f.admitCmd("a", "key 2", token)
	if _, err := f.admit(first); err != nil {
		t.Fatal(err)
	}
	_, err := f.admit(other)
	f.wantError(err, mail.Conflict, "another node has just joined as a")
	if rec, _, _ := f.reader().Token(token.ID); len(rec.Used) != 1 {
		t.Error("who was refused has used the token")
	}
	f.wantError(f.put(PutMember{Node: "a", Key: key("key 2"), Address: "evil:1"}), mail.Conflict, "a different key")
}

// A node that repeats its request after a lost reply gets a second certificate. The first stays valid until the
// node is removed.
func TestANodeThatAsksAgainIsTheSameMember(t *testing.T) {
	f := newClusterFixture(t)
	token := f.newToken(1, time.Hour)
	one, err := f.admit(f.admitCmd("a", "a", token))
	if err != nil {
		t.Fatal(err)
	}
	two, err := f.admit(f.admitCmd("a", "a", token))
	if err != nil || !two.AlreadyMember || two.Member.Joined != one.Member.Joined {
		t.Fatal(two, err)
	}
	for range MaxPreviousCerts - 1 {
		if _, err := f.admit(f.admitCmd("a", "a", token)); err != nil {
			t.Fatal(err)
		}
	}
	_, err = f.admit(f.admitCmd("a", "a", token))
	f.wantError(err, mail.Limit, "certificates")
	if !f.isTrusted("a", one.Member.Serial) || !f.isTrusted("a", two.Member.Serial) {
		t.Error("a certificate that was given is not believed")
	}
	removed, err := f.remove("a")
	if err != nil || !slices.Equal(removed.Tokens, []string{token.ID}) {
		t.Fatal(removed, err)
	}
	if f.isTrusted("a", one.Member.Serial) || f.isTrusted("a", two.Member.Serial) || f.isTrusted("a", "of which nobody knows") {
		t.Error("a certificate of a removed node is believed")
	}
	_, err = f.admit(f.admitCmd("a", "a", token))
	f.wantError(err, mail.Denied, "was revoked")
}

// When a removed node's name is reused, the new node is trusted and the old one stays revoked.
func TestANameIsFreeAfterRemoval(t *testing.T) {
	f := newClusterFixture(t)
	old := f.join("a")
	if err := f.put(PutMember{Node: "a", Key: key("a"), Serial: f.nextSerial(), NotAfter: f.now.Add(pki.NodeCertLifetime)}); err != nil {
		t.Fatal(err)
	}
	renewed, _, _ := f.reader().Member("a")
	if renewed.Serial == old.Serial || len(renewed.PreviousCerts) != 1 || renewed.Address != old.Address {
		t.Fatalf("after the renewal: %+v", renewed)
	}
	if _, err := f.remove("a"); err != nil {
		t.Fatal(err)
	}
	_, err := f.remove("a")
	f.wantError(err, mail.NotFound, "no member a")
	next, err := f.admit(f.admitCmd("a", "another", f.newToken(1, time.Hour)))
	if err != nil || next.AlreadyMember {
		t.Fatal(next, err)
	}
	if !f.isTrusted("a", next.Member.Serial) || f.isTrusted("a", old.Serial) || f.isTrusted("a", renewed.Serial) {
		t.Error("the wrong ones are believed")
	}
	f.wantError(f.put(PutMember{Node: "a", Key: key("a"), Serial: "s", NotAfter: 1}), mail.Conflict, "was removed")

	// Revocations are pruned only after the certificates have expired even on nodes whose clock is behind.
	f.now = renewed.NotAfter.Add(pki.Backdate - time.Minute)
	f.join("b")
	if f.isTrusted("a", renewed.Serial) {
		t.Error("forgotten too early")
	}
	f.now = renewed.NotAfter.Add(pki.Backdate)
	f.join("d")
	if _, serials, _ := f.reader().Revoked(); len(serials) != 0 {
		t.Errorf("kept for ever: %v", serials)
	}
}

func TestTheLastVoterStays(t *testing.T) {
	f := newClusterFixture(t)
	a := f.admitCmd("a", "a", f.newToken(1, time.Hour))
	a.Learner = true
	if _, err := f.admit(a); err != nil {
		t.Fatal(err)
	}
	_, err := f.remove("n1")
	f.wantError(err, mail.Conflict, "last voter")
	demote := PutMember{Node: "n1", Key: key("n1"), Address: "n1:25", Learner: true}
	f.wantError(f.put(demote), mail.Conflict, "last voter")
	if err := f.put(PutMember{Node: "a", Key: key("a"), Address: "a:25"}); err != nil { // promote a to voter
		t.Fatal(err)
	}
	if err := f.put(demote); err != nil {
		t.Error(err)
	}
	if _, err := f.remove("n1"); err != nil {
		t.Error(err)
	}
	_, err = f.remove("a")
	f.wantError(err, mail.Conflict, "last voter")
}

func TestTokensAreBounded(t *testing.T) {
	f := newClusterFixture(t)
	for range MaxTokens - 1 {
		f.newToken(1, time.Hour)
	}
	last := f.newToken(1, 2*time.Hour)
	_, more, _ := pki.NewToken(f.random, "c1", pki.Fingerprint{}, 1, f.now.Add(5*time.Hour).Std())
	put := func(r pki.TokenRecord) error {
		return f.do(func(tx kv.Tx) error { return PutToken{Token: r}.Apply(tx, f.now) })
	}
	f.wantError(put(more), mail.Limit, "100 active tokens")
	if err := put(last); err != nil { // a retry after a lost reply
		t.Error(err)
	}
	changed := last
	changed.Hash = key("another")
	f.wantError(put(changed), mail.Exists, last.ID)
	drop := func(id string) error { return f.do(func(tx kv.Tx) error { return RevokeToken{ID: id}.Apply(tx) }) }
	if err := drop(last.ID); err != nil {
		t.Error(err)
	}
	f.wantError(drop(last.ID), mail.NotFound, last.ID)
	_, err := f.admit(f.admitCmd("a", "a", last))
	f.wantError(err, mail.Denied, "was revoked")
	f.now = f.now.Add(time.Hour)
	if err := put(more); err != nil {
		t.Error(err)
	}
	if all, _ := f.reader().Tokens(); len(all) != 1 {
		t.Errorf("%d tokens are left of those that have expired", len(all))
	}
	f.now = f.now.Add(4 * time.Hour)
	_, err = f.admit(f.admitCmd("a", "a", more))
	f.wantError(err, mail.Denied, "expired")
	f.wantError(put(more), mail.Invalid, "is not after the cluster time")
}

func TestMemberLimit(t *testing.T) {
	f := newClusterFixture(t)
	for i := range MaxMembers - 1 {
		f.join(fmt.Sprintf("m%d", i))
	}
	_, err := f.admit(f.admitCmd("x", "x", f.newToken(1, time.Hour)))
	f.wantError(err, mail.Limit, "64 members")
}

// Repeated joins and removals fill the revocation list. Joins then fail, but removals never do.
func TestRevocationsAreBounded(t *testing.T) {
	tier.NoRace(t)
	f := newClusterFixture(t)
	err := f.do(func(tx kv.Tx) error {
		for i := range MaxRevoked - 4*(MaxPreviousCerts+1) { // simulate many earlier removals
			v := revocation{Node: fmt.Sprintf("x%d", i), Until: f.now.Add(pki.NodeCertLifetime)}
			if err := tx.Set(revokedKey("x"+f.nextSerial()), kv.Encode(v)); err != nil {
				return err
			}
		}
		return nil
	})
	for i := 0; err == nil; i++ {
		name := fmt.Sprintf("m%d", i)
		if _, err = f.admit(f.admitCmd(name, name, f.newToken(1, time.Hour))); err == nil {
			if _, err := f.remove(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	f.wantError(err, mail.Limit, "wait until some expire")
	_, serials, rerr := f.reader().Revoked()
	if rerr != nil || len(serials) > MaxRevoked || len(serials) < MaxRevoked/2 {
		t.Errorf("%d are revoked (%v)", len(serials), rerr)
	}
	f.now = f.now.Add(pki.NodeCertLifetime + 2*pki.Backdate)
	f.join("late")
}

// A configuration was copied with the old node's address in it.
func TestTwoNodesAreNotAtOneAddress(t *testing.T) {
	f := newClusterFixture(t)
	a := f.admitCmd("n2", "n2", f.newToken(1, time.Hour))
	a.Address = "n1:25"
	_, err := f.admit(a)
	f.wantError(err, mail.Conflict, "node n1 already uses n1:25")
	a.Address = "n2:25"
	if _, err := f.admit(a); err != nil {
		t.Fatal(err)
	}
}

func TestInvalidMemberIsRejected(t *testing.T) {
	f := newClusterFixture(t)
	for want, change := range map[string]func(*Admit){
		"node name":    func(a *Admit) { a.Node = "../x"; a.Token.Used[0].Node = a.Node },
		"address":      func(a *Admit) { a.Address = "0.0.0.0:25" },
		"HOST:PORT":    func(a *Admit) { a.Address = "nowhere" },
		"site":         func(a *Admit) { a.Site = "two\nlines" },
		"version":      func(a *Admit) { a.Version = strings.Repeat("v", MaxVersionBytes+1) },
		"fingerprint":  func(a *Admit) { a.Key = a.Key[:5] },
		"serial":       func(a *Admit) { a.Serial = "" },
		"expiry 0":     func(a *Admit) { a.NotAfter = 0 },
		"was not used": func(a *Admit) { a.Token.Used = nil },
	} {
		a := f.admitCmd("a", "a", f.newToken(1, time.Hour))
		change(&a)
		_, err := f.admit(a)
		f.wantError(err, mail.Invalid, want)
	}
	f.wantError(f.put(PutMember{Node: "nobody", Key: key("x"), Address: "x:1"}), mail.NotFound, "no member nobody")
	f.wantError(f.put(PutMember{Node: "n1", Key: key("n1"), Address: "x:0"}), mail.Invalid, "HOST:PORT")
	if got := f.names(); got != "n1" {
		t.Errorf("members %s", got)
	}
}

// The common protocol version is that of the oldest member. A node below that version cannot join.
func TestCommonProtocolIsTheLowest(t *testing.T) {
	f := newFixture(t)
	if protocol, node, err := f.reader().CommonProtocol(7); protocol != 7 || node != "" || err != nil {
		t.Error(protocol, node, err)
	}
	if err := f.initCluster("n1"); err != nil { // advertises no protocol version, like the earliest builds
		t.Fatal(err)
	}
	f.join("a")
	if protocol, node, _ := f.reader().CommonProtocol(7); protocol != 1 || node != "n1" {
		t.Error(protocol, node)
	}
	if err := f.put(PutMember{Node: "n1", Key: key("n1"), Address: "n1:25", Protocol: 3}); err != nil {
		t.Fatal(err)
	}
	if protocol, node, _ := f.reader().CommonProtocol(7); protocol != 2 || node != "a" {
		t.Error(protocol, node)
	}
	old := f.admitCmd("old", "old", f.newToken(1, time.Hour))
	old.Protocol = 1
	_, err := f.admit(old)
	f.wantError(err, mail.Denied, "older build")
}

// An undecodable member record does not block operations on other members.
func TestADamagedMemberCanBeRemoved(t *testing.T) {
	f := newClusterFixture(t)
	f.join("a")
	f.join("b")
	if err := f.do(func(tx kv.Tx) error { return tx.Set(memberKey("a"), []byte{0xff, 0}) }); err != nil {
		t.Fatal(err)
	}
	all, err := f.reader().Members()
	if len(all) != 2 || mail.KindOf(err) != mail.Broken {
		t.Error(all, err)
	}
	if _, err := f.remove("b"); err != nil {
		t.Error(err)
	}
	_, err = f.admit(f.admitCmd("a", "x", f.newToken(1, time.Hour)))
	f.wantError(err, mail.Broken, "n/m/a")
	if _, err := f.remove("a"); err != nil {
		t.Error(err)
	}
	if f.isTrusted("a", "whatever it had") {
		t.Error("the certificate of a node whose row was damaged is believed")
	}
	if got := f.names(); got != "n1" {
		t.Errorf("members %s", got)
	}
}

func TestWhatChangesNothingWritesNothing(t *testing.T) {
	f := newClusterFixture(t)
	m := f.join("a")
	before, _ := f.store.Get(memberKey("a"))
	same := PutMember{Node: "a", Key: m.Key, Address: m.Address, Version: m.Version, Protocol: m.Protocol, Serial: m.Serial, NotAfter: m.NotAfter}
	err := f.do(func(tx kv.Tx) error {
		_, err := same.Apply(readOnlyTx{tx, t}, f.now)
		return err
	})
	after, _ := f.store.Get(memberKey("a"))
	if err != nil || !bytes.Equal(before, after) {
		t.Error(err)
	}
}

// readOnlyTx is a transaction that fails the test if a record is written.
type readOnlyTx struct {
	kv.Tx
	t *testing.T
}

func (s readOnlyTx) Set(key, _ []byte) error { s.t.Errorf("row %q was written", key); return nil }

// A join request granted by package pki converts to a valid Admit command.
func TestARequestBecomesACommand(t *testing.T) {
	f := newClusterFixture(t)
	tok, rec, err := pki.NewToken(f.random, "c1", pki.FingerprintOf(f.ca.Cert), 1, f.now.Add(time.Hour).Std())
	if err == nil {
		err = f.do(func(tx kv.Tx) error { return PutToken{Token: rec}.Apply(tx, f.now) })
	}
	k, kerr := pki.NewKey(f.random)
	req, rerr := pki.NewJoinRequest(tok, k, "a", "a.example:26")
	if err := errors.Join(err, kerr, rerr); err != nil {
		t.Fatal(err)
	}
	req.Site, req.Learner, req.Protocol, req.Version = "east", true, 2, "1.0"
	stored, ok, _ := f.reader().Token(tok.ID)
	next, cert, err := f.ca.Admit(f.random, req, stored, ok, pki.Fingerprint{}, f.now)
	if err != nil {
		t.Fatal(err)
	}
	peer, err := pki.VerifyChain(cert, f.ca.Cert)
	if err != nil {
		t.Fatal(err)
	}
	a, err := f.admit(NewAdmit(req, next, peer))
	if err != nil {
		t.Fatal(err)
	}
	m, _, _ := f.reader().Member("a")
	if m.Serial != pki.Serial(cert) || m.Site != "east" || !m.Learner || m.Protocol != 2 || m.KeyFingerprint() != peer.Key || a.Member.NotAfter != mail.At(cert.NotAfter) {
		t.Errorf("the member is %+v", m)
	}
	// The same node repeats its request. Both package pki and the member record recognize it.
	stored, ok, _ = f.reader().Token(tok.ID)
	next, cert, err = f.ca.Admit(f.random, req, stored, ok, m.KeyFingerprint(), f.now)
	if err != nil {
		t.Fatal(err)
	}
	peer, _ = pki.VerifyChain(cert, f.ca.Cert)
	if a, err := f.admit(NewAdmit(req, next, peer)); err != nil || !a.AlreadyMember {
		t.Error(a, err)
	}
}

func TestRotateCA(t *testing.T) {
	f := newFixture(t)
	other, err := pki.NewAuthority(f.random, "c1", f.now.Std())
	if err != nil {
		t.Fatal(err)
	}
	pem, err := other.MarshalPEM()
	if err != nil {
		t.Fatal(err)
	}
	rotate := func(r RotateCA) (res RotateResult, err error) {
		err = f.do(func(tx kv.Tx) (err error) { res, err = r.Apply(tx); return })
		return res, err
	}
	if _, err := rotate(RotateCA{Cluster: "c1", Authority: pem}); mail.KindOf(err) != mail.Conflict {
		t.Error("a node without a cluster got an authority:", err)
	}
	if err := f.initCluster("n1"); err != nil {
		t.Fatal(err)
	}
	tok := f.newToken(1, time.Hour)
	if _, err := rotate(RotateCA{Cluster: "c2", Authority: pem}); mail.KindOf(err) != mail.Conflict {
		t.Error("the authority of another cluster was taken:", err)
	}
	res, err := rotate(RotateCA{Cluster: "c1", Authority: pem})
	if err != nil || !slices.Equal(res.Tokens, []string{tok.ID}) {
		t.Error(res, err)
	}
	now, _, aerr := f.reader().Authority()
	members, merr := f.reader().Members()
	if !bytes.Equal(now, pem) || len(members) != 1 || errors.Join(aerr, merr) != nil {
		t.Errorf("%d members, %v, %v", len(members), aerr, merr)
	}
}
