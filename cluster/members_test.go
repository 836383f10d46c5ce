package cluster

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// A node initializes a cluster, creates a token and admits a member with it. All of this survives a power cut.
func TestMembershipSurvivesCrash(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	random := rand.NewChaCha8([32]byte{3})
	ca, err := pki.NewAuthority(random, fx.node.Identity().Cluster, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	pem, err := ca.MarshalPEM()
	if err != nil {
		t.Fatal(err)
	}
	newMember := func(name string) membership.Member {
		return membership.Member{Node: name, Address: name + ":25", Protocol: machine.ProtocolVersion + 1, Key: []byte(strings.Repeat(name[:1], 32)), Serial: "serial of " + name,
			NotAfter: mail.At(time.Now().Add(pki.NodeCertLifetime))}
	}
	initCmd := membership.InitCluster{Cluster: fx.node.Identity().Cluster, Authority: pem, FirstMember: newMember("n1")}
	version := fx.node.MembersVersion()
	if err := fx.node.InitCluster(t.Context(), initCmd); err != nil {
		t.Fatal(err)
	}
	if fx.node.MembersVersion() == version {
		t.Error("the new member is not visible")
	}
	damaged := initCmd
	damaged.Authority = []byte("nonsense")
	if err := fx.node.InitCluster(t.Context(), damaged); mail.KindOf(err) != mail.Broken {
		t.Error(err)
	}
	if err := fx.node.InitCluster(t.Context(), initCmd); mail.KindOf(err) != mail.Exists {
		t.Error(err)
	}
	_, rec, err := pki.NewToken(random, ca.Cluster, pki.FingerprintOf(ca.Cert), 1, time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Do(t.Context(), fx.node, membership.PutToken{Token: rec, By: "op"}); err != nil {
		t.Fatal(err)
	}
	m := newMember("b")
	rec.Used = []pki.TokenUse{{Node: "b", Key: m.Key, At: fx.node.Now()}}
	if _, err := command.Propose(t.Context(), fx.node, membership.Admit{Node: "b", Address: m.Address, Protocol: machine.ProtocolVersion, Key: m.Key, Serial: m.Serial, NotAfter: m.NotAfter, Token: rec}); mail.KindOf(err) != mail.Denied {
		t.Error("a build that knows less than all members was let in", err)
	}
	a, err := command.Propose(t.Context(), fx.node, membership.Admit{Node: "b", Address: m.Address, Protocol: machine.ProtocolVersion + 1, Key: m.Key, Serial: m.Serial, NotAfter: m.NotAfter, Token: rec})
	if err != nil || a.AlreadyMember {
		t.Fatal(a, err)
	}
	if _, err := command.Propose(t.Context(), fx.node, membership.PutMember{Node: "b", Key: m.Key, Address: "b:26", Protocol: machine.ProtocolVersion}); err != nil {
		t.Fatal(err)
	}
	if protocol, err := fx.node.CommonProtocol(); protocol != machine.ProtocolVersion || err != nil {
		t.Error("wrong common protocol version after one node returned to an older build:", protocol, err)
	}

	fx.crash(1)
	fx.start(false)
	defer fx.node.Close()
	if b, ok, err := fx.node.Membership().Member("b"); !ok || err != nil || b.Address != "b:26" {
		t.Fatal(b, ok, err)
	}
	if removed, err := command.Propose(t.Context(), fx.node, membership.RemoveMember{Node: "b", By: "op", Reason: "it burned"}); err != nil || len(removed.Tokens) != 1 {
		t.Fatal(removed, err)
	}
	if err := command.Do(t.Context(), fx.node, membership.RevokeToken{ID: rec.ID}); mail.KindOf(err) != mail.NotFound {
		t.Error(err)
	}
	var actions []string
	for r := range (directory.Reader{R: fx.node.db}).Audit(0, &err) {
		actions = append(actions, r.Action+" "+strings.SplitN(r.Object, "/", 2)[0]+" by "+strings.SplitN(r.By, " ", 2)[0])
	}
	if got := strings.Join(actions, ", "); got != "member add member by node, token add token by op, member add member by token, member remove member by op" {
		t.Error(got, err)
	}
}
