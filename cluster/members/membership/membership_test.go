package membership

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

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
		t.Error("a rejected node consumed a use of the token")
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

func TestMembersTakeTurns(t *testing.T) {
	if f := newFixture(t); !f.reader().HasTurn("n1", f.now, time.Hour) {
		t.Error("a single node has no turn")
	}
	f := newClusterFixture(t)
	f.join("a")
	hasTurn := func(node string, after time.Duration) bool {
		return f.reader().HasTurn(node, f.now.Add(after), time.Hour)
	}
	if first := hasTurn("a", 0); hasTurn("n1", 0) == first || hasTurn("n1", time.Hour) != first {
		t.Error("two members do not alternate")
	}
}
