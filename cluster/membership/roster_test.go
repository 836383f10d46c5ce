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

// club is a roster on real rows, with the verbs of operators and nodes.
type club struct {
	t      testing.TB
	store  *kv.Store
	now    mail.Time
	random *rand.ChaCha8
	ca     *pki.Authority
	given  int // certificates
}

func newClub(t testing.TB) *club {
	t.Helper()
	s, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	c := &club{t: t, store: s, now: mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC)), random: rand.NewChaCha8([32]byte{1})}
	if c.ca, err = pki.NewAuthority(c.random, "c1", c.now.Std()); err != nil {
		t.Fatal(err)
	}
	return c
}

// foundedClub is a club with the member n1.
func foundedClub(t testing.TB) *club {
	c := newClub(t)
	if err := c.found("n1"); err != nil {
		t.Fatal(err)
	}
	return c
}

// do applies one command; time goes on by a second.
func (c *club) do(f func(tx kv.Tx) error) error {
	c.t.Helper()
	c.now = c.now.Add(time.Second)
	tx := c.store.Begin()
	over := kv.NewOverlay(tx)
	err := f(over)
	if err == nil {
		err = over.Apply()
	}
	if cerr := tx.Commit(); cerr != nil {
		c.t.Fatal(cerr)
	}
	return err
}

func (c *club) rows() Reader { return Reader{R: c.store} }

func key(name string) []byte { sum := sha256.Sum256([]byte(name)); return sum[:] }

func (c *club) serial() string { c.given++; return fmt.Sprintf("%032x", c.given) }

func (c *club) found(node string) error {
	pem, err := c.ca.MarshalPEM()
	if err != nil {
		c.t.Fatal(err)
	}
	f := Found{Cluster: "c1", Authority: pem, First: Member{Node: node, Address: node + ":25", Serial: c.serial(), Key: key(node), Until: c.now.Add(pki.NodeLife)}}
	if err := f.Check(); err != nil {
		c.t.Fatal(err)
	}
	return c.do(func(tx kv.Tx) error { return f.Apply(tx, c.now) })
}

func (c *club) token(uses int, life time.Duration) pki.TokenRecord {
	c.t.Helper()
	_, rec, err := pki.NewToken(c.random, "c1", pki.FingerprintOf(c.ca.Cert), uses, c.now.Add(life).Std())
	if err == nil {
		err = c.do(func(tx kv.Tx) error { return PutToken{Token: rec, By: "op"}.Apply(tx, c.now) })
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return rec
}

// ask is the command for a node that asks with a token, decided by the token's record
// as it is given.
func (c *club) ask(node, keyOf string, seen pki.TokenRecord) Admit {
	seen.Used = append(slices.Clone(seen.Used), pki.TokenUse{Node: node, Key: key(keyOf), At: c.now})
	return Admit{Node: node, Address: node + ".example:26", Speaks: 2, Version: "1.0", Key: key(keyOf), Serial: c.serial(), Until: c.now.Add(pki.NodeLife), Token: seen}
}

func (c *club) admit(a Admit) (Admitted, error) {
	var out Admitted
	err := c.do(func(tx kv.Tx) (err error) { out, err = a.Apply(tx, c.now); return })
	return out, err
}

func (c *club) join(node string) Member {
	c.t.Helper()
	a, err := c.admit(c.ask(node, node, c.token(1, time.Hour)))
	if err != nil {
		c.t.Fatal(err)
	}
	return a.Member
}

func (c *club) put(p PutMember) error {
	return c.do(func(tx kv.Tx) error { _, err := p.Apply(tx, c.now); return err })
}

func (c *club) remove(node string) (Removed, error) {
	var out Removed
	err := c.do(func(tx kv.Tx) (err error) { out, err = RemoveMember{Node: node, By: "op"}.Apply(tx, c.now); return })
	return out, err
}

func (c *club) names() string {
	c.t.Helper()
	all, err := c.rows().Members()
	if err != nil {
		c.t.Fatal(err)
	}
	var out []string
	for _, m := range all {
		out = append(out, m.Node)
	}
	return strings.Join(out, " ")
}

// believed asks about a certificate as cluster/link does.
func (c *club) believed(node, serial string) bool {
	c.t.Helper()
	names, serials, err := c.rows().Revoked()
	if err != nil {
		c.t.Fatal(err)
	}
	return !pki.RevokedSet(names, serials)(pki.Peer{Node: node, Serial: serial})
}

func (c *club) refused(err error, kind mail.Kind, words string) {
	c.t.Helper()
	if mail.KindOf(err) != kind || !strings.Contains(fmt.Sprint(err), words) {
		c.t.Errorf("got %v (%v); want kind %v and %q", err, mail.KindOf(err), kind, words)
	}
}

func TestAClusterIsFoundedOnce(t *testing.T) {
	c := newClub(t)
	if _, ok, err := c.rows().Authority(); ok || err != nil {
		t.Fatal(ok, err)
	}
	_, rec, _ := pki.NewToken(c.random, "c1", pki.Fingerprint{}, 1, c.now.Add(time.Hour).Std())
	c.refused(c.do(func(tx kv.Tx) error { return PutToken{Token: rec}.Apply(tx, c.now) }), mail.Conflict, "node.cluster.listen")
	if err := c.found("n1"); err != nil {
		t.Fatal(err)
	}
	pem, ok, err := c.rows().Authority()
	if _, perr := pki.ParseAuthority(pem, "c1"); !ok || err != nil || perr != nil {
		t.Fatal(ok, err, perr)
	}
	c.refused(c.found("n2"), mail.Exists, "already has a CA")
	if got := c.names(); got != "n1" {
		t.Errorf("members %s", got)
	}
}

// A node was rescued: its rows were cleared beside the log. A node that joins it gets the
// log from its beginning, with the old members in it, and must end with the same rows.
func TestWhatARescuedNodeFoundsIsTheSameEverywhere(t *testing.T) {
	rescued, later := foundedClub(t), foundedClub(t)
	for _, c := range []*club{rescued, later} {
		c.join("a")
		c.token(1, time.Hour)
		if _, err := c.remove("a"); err != nil {
			t.Fatal(err)
		}
		c.join("b")
	}
	if err := rescued.do(clearRows); err != nil {
		t.Fatal(err)
	}
	later.now = rescued.now
	f := Found{Cluster: "c2", Authority: []byte("of c2"), First: Member{Node: "b", Address: "b:25", Serial: "s", Key: key("b"), Until: rescued.now.Add(pki.NodeLife)}}
	var all []string
	for _, c := range []*club{rescued, later} {
		if err := c.do(func(tx kv.Tx) error { return f.Apply(tx, c.now) }); err != nil {
			t.Fatal(err)
		}
		var err error
		text := ""
		for k, v := range c.store.Scan([]byte(Prefix), kv.PrefixEnd([]byte(Prefix)), &err) {
			text += fmt.Sprintf("%q %x\n", k, v)
		}
		all = append(all, text)
	}
	if all[0] != all[1] || strings.Count(all[0], "\n") != 2 {
		t.Errorf("the rescued node has\n%sand the one that came later\n%s", all[0], all[1])
	}
}

// Two nodes come at once with a token for one: both were told yes by the same record.
func TestOfTwoWhoRaceForATokenOneIsLetIn(t *testing.T) {
	c := foundedClub(t)
	seen := c.token(1, time.Hour)
	a, b := c.ask("a", "a", seen), c.ask("b", "b", seen)
	if _, err := c.admit(a); err != nil {
		t.Fatal(err)
	}
	_, err := c.admit(b)
	c.refused(err, mail.Denied, "has just been used by node a")
	var r *pki.Refusal
	if !errors.As(err, &r) || r.Reason != pki.Spent {
		t.Errorf("refused as %#v", err)
	}
	if got := c.names(); got != "a n1" {
		t.Errorf("members %s", got)
	}
	// A token for two lets both in, though each was decided without the other.
	seen = c.token(2, time.Hour)
	for _, n := range []string{"d", "e"} {
		if _, err := c.admit(c.ask(n, n, seen)); err != nil {
			t.Error(err)
		}
	}
	if rec, _, _ := c.rows().Token(seen.ID); len(rec.Used) != 2 {
		t.Errorf("the token was used %d times", len(rec.Used))
	}
}

func TestANameBelongsToOneKey(t *testing.T) {
	c := foundedClub(t)
	seen := c.token(2, time.Hour)
	first, other := c.ask("a", "key 1", seen), c.ask("a", "key 2", seen)
	if _, err := c.admit(first); err != nil {
		t.Fatal(err)
	}
	_, err := c.admit(other)
	c.refused(err, mail.Conflict, "another node has just joined as a")
	if rec, _, _ := c.rows().Token(seen.ID); len(rec.Used) != 1 {
		t.Error("who was refused has used the token")
	}
	c.refused(c.put(PutMember{Node: "a", Key: key("key 2"), Address: "evil:1"}), mail.Conflict, "a different key")
}

// The answer was lost, and the node asks again: it gets another certificate, and the
// first stays good until the node is removed.
func TestANodeThatAsksAgainIsTheSameMember(t *testing.T) {
	c := foundedClub(t)
	seen := c.token(1, time.Hour)
	one, err := c.admit(c.ask("a", "a", seen))
	if err != nil {
		t.Fatal(err)
	}
	two, err := c.admit(c.ask("a", "a", seen))
	if err != nil || !two.Again || two.Member.Joined != one.Member.Joined {
		t.Fatal(two, err)
	}
	for range MaxEarlier - 1 {
		if _, err := c.admit(c.ask("a", "a", seen)); err != nil {
			t.Fatal(err)
		}
	}
	_, err = c.admit(c.ask("a", "a", seen))
	c.refused(err, mail.Limit, "certificates")
	if !c.believed("a", one.Member.Serial) || !c.believed("a", two.Member.Serial) {
		t.Error("a certificate that was given is not believed")
	}
	gone, err := c.remove("a")
	if err != nil || !slices.Equal(gone.Tokens, []string{seen.ID}) {
		t.Fatal(gone, err)
	}
	if c.believed("a", one.Member.Serial) || c.believed("a", two.Member.Serial) || c.believed("a", "of which nobody knows") {
		t.Error("a certificate of a removed node is believed")
	}
	_, err = c.admit(c.ask("a", "a", seen))
	c.refused(err, mail.Denied, "was revoked")
}

// A removed node's name is used again: the new one is believed, the old one never.
func TestANameIsFreeAfterRemoval(t *testing.T) {
	c := foundedClub(t)
	old := c.join("a")
	if err := c.put(PutMember{Node: "a", Key: key("a"), Serial: c.serial(), Until: c.now.Add(pki.NodeLife)}); err != nil {
		t.Fatal(err)
	}
	renewed, _, _ := c.rows().Member("a")
	if renewed.Serial == old.Serial || len(renewed.Earlier) != 1 || renewed.Address != old.Address {
		t.Fatalf("after the renewal: %+v", renewed)
	}
	if _, err := c.remove("a"); err != nil {
		t.Fatal(err)
	}
	_, err := c.remove("a")
	c.refused(err, mail.NotFound, "no member a")
	next, err := c.admit(c.ask("a", "another", c.token(1, time.Hour)))
	if err != nil || next.Again {
		t.Fatal(next, err)
	}
	if !c.believed("a", next.Member.Serial) || c.believed("a", old.Serial) || c.believed("a", renewed.Serial) {
		t.Error("the wrong ones are believed")
	}
	c.refused(c.put(PutMember{Node: "a", Key: key("a"), Serial: "s", Until: 1}), mail.Conflict, "was removed")

	// Not before the certificates have expired, for clocks that are behind too, are
	// the revocations dropped.
	c.now = renewed.Until.Add(pki.Backdate - time.Minute)
	c.join("b")
	if c.believed("a", renewed.Serial) {
		t.Error("forgotten too early")
	}
	c.now = renewed.Until.Add(pki.Backdate)
	c.join("d")
	if _, serials, _ := c.rows().Revoked(); len(serials) != 0 {
		t.Errorf("kept for ever: %v", serials)
	}
}

func TestTheLastVoterStays(t *testing.T) {
	c := foundedClub(t)
	a := c.ask("a", "a", c.token(1, time.Hour))
	a.Learner = true
	if _, err := c.admit(a); err != nil {
		t.Fatal(err)
	}
	_, err := c.remove("n1")
	c.refused(err, mail.Conflict, "last voter")
	says := PutMember{Node: "n1", Key: key("n1"), Address: "n1:25", Learner: true}
	c.refused(c.put(says), mail.Conflict, "last voter")
	if err := c.put(PutMember{Node: "a", Key: key("a"), Address: "a:25"}); err != nil { // gets a vote
		t.Fatal(err)
	}
	if err := c.put(says); err != nil {
		t.Error(err)
	}
	if _, err := c.remove("n1"); err != nil {
		t.Error(err)
	}
	_, err = c.remove("a")
	c.refused(err, mail.Conflict, "last voter")
}

func TestTokensAreBounded(t *testing.T) {
	c := foundedClub(t)
	for range MaxTokens - 1 {
		c.token(1, time.Hour)
	}
	last := c.token(1, 2*time.Hour)
	_, more, _ := pki.NewToken(c.random, "c1", pki.Fingerprint{}, 1, c.now.Add(5*time.Hour).Std())
	put := func(r pki.TokenRecord) error {
		return c.do(func(tx kv.Tx) error { return PutToken{Token: r}.Apply(tx, c.now) })
	}
	c.refused(put(more), mail.Limit, "100 active tokens")
	if err := put(last); err != nil { // the answer was lost
		t.Error(err)
	}
	changed := last
	changed.Hash = key("another")
	c.refused(put(changed), mail.Exists, last.ID)
	drop := func(id string) error { return c.do(func(tx kv.Tx) error { return DropToken{ID: id}.Apply(tx) }) }
	if err := drop(last.ID); err != nil {
		t.Error(err)
	}
	c.refused(drop(last.ID), mail.NotFound, last.ID)
	_, err := c.admit(c.ask("a", "a", last))
	c.refused(err, mail.Denied, "was revoked")
	c.now = c.now.Add(time.Hour)
	if err := put(more); err != nil {
		t.Error(err)
	}
	if all, _ := c.rows().Tokens(); len(all) != 1 {
		t.Errorf("%d tokens are left of those that have expired", len(all))
	}
	c.now = c.now.Add(4 * time.Hour)
	_, err = c.admit(c.ask("a", "a", more))
	c.refused(err, mail.Denied, "expired")
	c.refused(put(more), mail.Invalid, "is not after the cluster time")
}

func TestAClusterHasABound(t *testing.T) {
	c := foundedClub(t)
	for i := range MaxMembers - 1 {
		c.join(fmt.Sprintf("m%d", i))
	}
	_, err := c.admit(c.ask("x", "x", c.token(1, time.Hour)))
	c.refused(err, mail.Limit, "64 members")
}

// Nodes that come and go fill the list of revocations; a removal always finds room.
func TestRevocationsAreBounded(t *testing.T) {
	tier.NoRace(t)
	c := foundedClub(t)
	err := c.do(func(tx kv.Tx) error {
		for i := range MaxRevoked - 4*(MaxEarlier+1) { // more came and went
			v := revocation{Node: fmt.Sprintf("x%d", i), Until: c.now.Add(pki.NodeLife)}
			if err := tx.Set(revokedKey("x"+c.serial()), kv.Encode(v)); err != nil {
				return err
			}
		}
		return nil
	})
	for i := 0; err == nil; i++ {
		name := fmt.Sprintf("m%d", i)
		if _, err = c.admit(c.ask(name, name, c.token(1, time.Hour))); err == nil {
			if _, err := c.remove(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	c.refused(err, mail.Limit, "wait until some expire")
	_, serials, rerr := c.rows().Revoked()
	if rerr != nil || len(serials) > MaxRevoked || len(serials) < MaxRevoked/2 {
		t.Errorf("%d are revoked (%v)", len(serials), rerr)
	}
	c.now = c.now.Add(pki.NodeLife + 2*pki.Backdate)
	c.join("late")
}

// A configuration was copied with the old node's address in it.
func TestTwoNodesAreNotAtOneAddress(t *testing.T) {
	c := foundedClub(t)
	a := c.ask("n2", "n2", c.token(1, time.Hour))
	a.Address = "n1:25"
	_, err := c.admit(a)
	c.refused(err, mail.Conflict, "node n1 already uses n1:25")
	a.Address = "n2:25"
	if _, err := c.admit(a); err != nil {
		t.Fatal(err)
	}
}

func TestWhatIsNoMemberIsRefused(t *testing.T) {
	c := foundedClub(t)
	for words, change := range map[string]func(*Admit){
		"node name":    func(a *Admit) { a.Node = "../x"; a.Token.Used[0].Node = a.Node },
		"address":      func(a *Admit) { a.Address = "0.0.0.0:25" },
		"HOST:PORT":    func(a *Admit) { a.Address = "nowhere" },
		"site":         func(a *Admit) { a.Site = "two\nlines" },
		"version":      func(a *Admit) { a.Version = strings.Repeat("v", MaxVersion+1) },
		"fingerprint":  func(a *Admit) { a.Key = a.Key[:5] },
		"serial":       func(a *Admit) { a.Serial = "" },
		"expiry 0":     func(a *Admit) { a.Until = 0 },
		"was not used": func(a *Admit) { a.Token.Used = nil },
	} {
		a := c.ask("a", "a", c.token(1, time.Hour))
		change(&a)
		_, err := c.admit(a)
		c.refused(err, mail.Invalid, words)
	}
	c.refused(c.put(PutMember{Node: "nobody", Key: key("x"), Address: "x:1"}), mail.NotFound, "no member nobody")
	c.refused(c.put(PutMember{Node: "n1", Key: key("n1"), Address: "x:0"}), mail.Invalid, "HOST:PORT")
	if got := c.names(); got != "n1" {
		t.Errorf("members %s", got)
	}
}

// While one node is old, nothing is proposed that it does not know; and when none is,
// no old one comes in.
func TestTheOldestBuildCounts(t *testing.T) {
	c := newClub(t)
	if level, node, err := c.rows().Speaks(7); level != 7 || node != "" || err != nil {
		t.Error(level, node, err)
	}
	if err := c.found("n1"); err != nil { // says nothing of its level, as the first builds
		t.Fatal(err)
	}
	c.join("a")
	if level, node, _ := c.rows().Speaks(7); level != 1 || node != "n1" {
		t.Error(level, node)
	}
	if err := c.put(PutMember{Node: "n1", Key: key("n1"), Address: "n1:25", Speaks: 3}); err != nil {
		t.Fatal(err)
	}
	if level, node, _ := c.rows().Speaks(7); level != 2 || node != "a" {
		t.Error(level, node)
	}
	old := c.ask("old", "old", c.token(1, time.Hour))
	old.Speaks = 1
	_, err := c.admit(old)
	c.refused(err, mail.Denied, "older build")
}

// A row that does not decode stops nobody but itself.
func TestADamagedMemberCanBeRemoved(t *testing.T) {
	c := foundedClub(t)
	c.join("a")
	c.join("b")
	if err := c.do(func(tx kv.Tx) error { return tx.Set(memberKey("a"), []byte{0xff, 0}) }); err != nil {
		t.Fatal(err)
	}
	all, err := c.rows().Members()
	if len(all) != 2 || mail.KindOf(err) != mail.Broken {
		t.Error(all, err)
	}
	if _, err := c.remove("b"); err != nil {
		t.Error(err)
	}
	_, err = c.admit(c.ask("a", "x", c.token(1, time.Hour)))
	c.refused(err, mail.Broken, "n/m/a")
	if _, err := c.remove("a"); err != nil {
		t.Error(err)
	}
	if c.believed("a", "whatever it had") {
		t.Error("the certificate of a node whose row was damaged is believed")
	}
	if got := c.names(); got != "n1" {
		t.Errorf("members %s", got)
	}
}

func TestWhatChangesNothingWritesNothing(t *testing.T) {
	c := foundedClub(t)
	m := c.join("a")
	before, _ := c.store.Get(memberKey("a"))
	same := PutMember{Node: "a", Key: m.Key, Address: m.Address, Version: m.Version, Speaks: m.Speaks, Serial: m.Serial, Until: m.Until}
	err := c.do(func(tx kv.Tx) error {
		_, err := same.Apply(strict{tx, t}, c.now)
		return err
	})
	after, _ := c.store.Get(memberKey("a"))
	if err != nil || !bytes.Equal(before, after) {
		t.Error(err)
	}
}

// strict is a change in which nothing may be written.
type strict struct {
	kv.Tx
	t *testing.T
}

func (s strict) Set(key, _ []byte) error { s.t.Errorf("row %q was written", key); return nil }

// The command that a joiner proposes is what package pki has decided.
func TestARequestBecomesACommand(t *testing.T) {
	c := foundedClub(t)
	tok, rec, err := pki.NewToken(c.random, "c1", pki.FingerprintOf(c.ca.Cert), 1, c.now.Add(time.Hour).Std())
	if err == nil {
		err = c.do(func(tx kv.Tx) error { return PutToken{Token: rec}.Apply(tx, c.now) })
	}
	k, kerr := pki.NewKey(c.random)
	req, rerr := pki.NewJoin(tok, k, "a", "a.example:26")
	if err := errors.Join(err, kerr, rerr); err != nil {
		t.Fatal(err)
	}
	req.Site, req.Learner, req.Speaks, req.Version = "east", true, 2, "1.0"
	stored, ok, _ := c.rows().Token(tok.ID)
	next, cert, err := c.ca.Admit(c.random, req, stored, ok, pki.Fingerprint{}, c.now)
	if err != nil {
		t.Fatal(err)
	}
	peer, err := pki.VerifyChain(cert, c.ca.Cert)
	if err != nil {
		t.Fatal(err)
	}
	a, err := c.admit(NewAdmit(req, next, peer))
	if err != nil {
		t.Fatal(err)
	}
	m, _, _ := c.rows().Member("a")
	if m.Serial != pki.Serial(cert) || m.Site != "east" || !m.Learner || m.Speaks != 2 || m.Holder() != peer.Key || a.Member.Until != mail.At(cert.NotAfter) {
		t.Errorf("the member is %+v", m)
	}
	// The same node asks again; trust and the rows agree on who it is.
	stored, ok, _ = c.rows().Token(tok.ID)
	next, cert, err = c.ca.Admit(c.random, req, stored, ok, m.Holder(), c.now)
	if err != nil {
		t.Fatal(err)
	}
	peer, _ = pki.VerifyChain(cert, c.ca.Cert)
	if a, err := c.admit(NewAdmit(req, next, peer)); err != nil || !a.Again {
		t.Error(a, err)
	}
}

func TestTheAuthorityIsExchanged(t *testing.T) {
	c := newClub(t)
	other, err := pki.NewAuthority(c.random, "c1", c.now.Std())
	if err != nil {
		t.Fatal(err)
	}
	pem, err := other.MarshalPEM()
	if err != nil {
		t.Fatal(err)
	}
	rotate := func(r Rotate) (done Rotated, err error) {
		err = c.do(func(tx kv.Tx) (err error) { done, err = r.Apply(tx); return })
		return done, err
	}
	if _, err := rotate(Rotate{Cluster: "c1", Authority: pem}); mail.KindOf(err) != mail.Conflict {
		t.Error("a node without a cluster got an authority:", err)
	}
	if err := c.found("n1"); err != nil {
		t.Fatal(err)
	}
	tok := c.token(1, time.Hour)
	if _, err := rotate(Rotate{Cluster: "c2", Authority: pem}); mail.KindOf(err) != mail.Conflict {
		t.Error("the authority of another cluster was taken:", err)
	}
	done, err := rotate(Rotate{Cluster: "c1", Authority: pem})
	if err != nil || !slices.Equal(done.Tokens, []string{tok.ID}) {
		t.Error(done, err)
	}
	now, _, aerr := c.rows().Authority()
	members, merr := c.rows().Members()
	if !bytes.Equal(now, pem) || len(members) != 1 || errors.Join(aerr, merr) != nil {
		t.Errorf("%d members, %v, %v", len(members), aerr, merr)
	}
}
