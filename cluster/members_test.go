package cluster

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// A node founds its cluster, makes a token, lets one in by it, and knows all that after
// a power cut.
func TestARosterSurvives(t *testing.T) {
	w := newWorld(t)
	random := rand.NewChaCha8([32]byte{3})
	ca, err := pki.NewAuthority(random, w.node.Identity().Cluster, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	pem, err := ca.MarshalPEM()
	if err != nil {
		t.Fatal(err)
	}
	fresh := func(name string) membership.Member {
		return membership.Member{Node: name, Address: name + ":25", Protocol: machine.ProtocolVersion + 1, Key: []byte(strings.Repeat(name[:1], 32)), Serial: "serial of " + name,
			NotAfter: mail.At(time.Now().Add(pki.NodeCertLifetime))}
	}
	found := membership.InitCluster{Cluster: w.node.Identity().Cluster, Authority: pem, FirstMember: fresh("n1")}
	version := w.node.RosterVersion()
	if err := w.node.Found(t.Context(), found); err != nil {
		t.Fatal(err)
	}
	if w.node.RosterVersion() == version {
		t.Error("nobody can see that there is a member more")
	}
	damaged := found
	damaged.Authority = []byte("nonsense")
	if err := w.node.Found(t.Context(), damaged); mail.KindOf(err) != mail.Broken {
		t.Error(err)
	}
	if err := w.node.Found(t.Context(), found); mail.KindOf(err) != mail.Exists {
		t.Error(err)
	}
	_, rec, err := pki.NewToken(random, ca.Cluster, pki.FingerprintOf(ca.Cert), 1, time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Do(t.Context(), w.node, membership.PutToken{Token: rec, By: "op"}); err != nil {
		t.Fatal(err)
	}
	m := fresh("b")
	rec.Used = []pki.TokenUse{{Node: "b", Key: m.Key, At: w.node.Now()}}
	if _, err := command.Propose(t.Context(), w.node, membership.Admit{Node: "b", Address: m.Address, Protocol: machine.ProtocolVersion, Key: m.Key, Serial: m.Serial, NotAfter: m.NotAfter, Token: rec}); mail.KindOf(err) != mail.Denied {
		t.Error("a build that knows less than all members was let in", err)
	}
	a, err := command.Propose(t.Context(), w.node, membership.Admit{Node: "b", Address: m.Address, Protocol: machine.ProtocolVersion + 1, Key: m.Key, Serial: m.Serial, NotAfter: m.NotAfter, Token: rec})
	if err != nil || a.Again {
		t.Fatal(a, err)
	}
	if _, err := command.Propose(t.Context(), w.node, membership.PutMember{Node: "b", Key: m.Key, Address: "b:26", Protocol: machine.ProtocolVersion}); err != nil {
		t.Fatal(err)
	}
	if level, err := w.node.Speaks(); level != machine.ProtocolVersion || err != nil {
		t.Error("after one node went back to an older build all are said to speak", level, err)
	}

	w.crash(1)
	w.start(false)
	defer w.node.Close()
	if b, ok, err := w.node.Roster().Member("b"); !ok || err != nil || b.Address != "b:26" {
		t.Fatal(b, ok, err)
	}
	if gone, err := command.Propose(t.Context(), w.node, membership.RemoveMember{Node: "b", By: "op", Reason: "it burned"}); err != nil || len(gone.Tokens) != 1 {
		t.Fatal(gone, err)
	}
	if err := command.Do(t.Context(), w.node, membership.RevokeToken{ID: rec.ID}); mail.KindOf(err) != mail.NotFound {
		t.Error(err)
	}
	var actions []string
	for r := range (directory.Reader{R: w.node.db}).Audit(0, &err) {
		actions = append(actions, r.Action+" "+strings.SplitN(r.Object, "/", 2)[0]+" by "+strings.SplitN(r.By, " ", 2)[0])
	}
	if got := strings.Join(actions, ", "); got != "member add member by node, token add token by op, member add member by token, member remove member by op" {
		t.Error(got, err)
	}
}
