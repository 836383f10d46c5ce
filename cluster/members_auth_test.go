package cluster

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
)

// forgeIdentity creates an identity with a new key, as an attacker with the CA key could.
func forgeIdentity(t *testing.T, pem []byte, cluster, node string) *pki.Identity {
	t.Helper()
	ca, err := pki.ParseAuthority(pem, cluster)
	if err != nil {
		t.Fatal(err)
	}
	random := host.RandReader(host.System().Rand("forged"))
	key, err := pki.NewKey(random)
	if err != nil {
		t.Fatal(err)
	}
	request, err := pki.NewCSR(key, cluster, node)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.Sign(random, request, node, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	id, err := pki.NewIdentity(key, cert, ca.Cert)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// openImpostor opens a link with the given identity. It dials the address member for every node name.
func openImpostor(t *testing.T, network host.Net, id *pki.Identity, listen, member string) *link.Link {
	t.Helper()
	h := host.System()
	h.Net = network
	k, err := link.Open(h, link.Options{Listen: listen, Identity: func() *pki.Identity { return id }, Address: func(string) (string, bool) { return member, true },
		RPCHandler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "{}") }),
		Log:        slog.New(slog.DiscardHandler), Registry: metric.New()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { k.Close() })
	return k
}

// The disk of a removed node holds its certificate and the CA key, with which an attacker can issue certificates
// for new and existing node names. The members reject all of them, even from an impostor that listens at a member's
// address.
func TestARemovedNodesDiskOpensNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		l := tc.leader()
		others := tc.others(l)
		removed, off := others[0], others[1]
		pem, ok, err := removed.Membership().Authority() // every node stores this in state/
		if err != nil || !ok {
			t.Fatal(ok, err)
		}
		cluster, old := removed.Identity().Cluster, removed.certs.identity.Load()
		if _, err := command.Propose(t.Context(), l, membership.RemoveMember{Node: removed.name, By: "op", Reason: "stolen"}); err != nil {
			t.Fatal(err)
		}
		tc.eventually("the removed node is cut off", func() error {
			for _, p := range l.link.Peers() {
				if p.Node == removed.name {
					return fmt.Errorf("%+v", p)
				}
			}
			return nil
		})
		removed.Close()

		for name, id := range map[string]*pki.Identity{
			"its old certificate":                   old,
			"one with a new name":                   forgeIdentity(t, pem, cluster, "n77"),
			"one with the name of the removed node": forgeIdentity(t, pem, cluster, removed.name),
			"one with the name of a member":         forgeIdentity(t, pem, cluster, off.name),
			"one with the name of the dialed node":  forgeIdentity(t, pem, cluster, l.name),
		} {
			client := openImpostor(t, tc.net, id, "", l.address).Client()
			_, term := l.leaderAndTerm()
			c, err := machine.NewCommand(directory.PutAccounts{By: "x", Items: []directory.PutAccount{{Account: directory.Account{Login: "stranger"}}}}, nil)
			if err != nil {
				t.Fatal(err)
			}
			entry := entryOf(machine.Header{Term: term, Origin: 4711, Seq: 1}, c)
			for range 3 {
				req, err := http.NewRequestWithContext(t.Context(), "POST", "https://"+l.name+pathPropose, bytes.NewReader(entry))
				if err != nil {
					t.Fatal(err)
				}
				resp, err := client.Do(req)
				if err == nil {
					resp.Body.Close()
					t.Errorf("with %s the leader answers %s", name, resp.Status)
				}
				if r := (*pki.AuthError)(nil); err != nil && !errors.As(err, &r) {
					t.Errorf("with %s: got %v, want an AuthError", name, err)
				}
			}
		}
		if a, err := l.Directory().Account("stranger"); a != nil || err != nil {
			t.Error("an unknown peer created an account", err)
		}

		off.Node.Close()
		openImpostor(t, tc.net, forgeIdentity(t, pem, cluster, off.name), off.address, l.address)
		for range 3 {
			if got, err := l.fetchStatus(t.Context(), off.name); err == nil {
				t.Errorf("the leader accepted an impostor as %s: %+v", off.name, got)
			}
		}
	})
}

// Any unknown peer triggers a refresh of the member list. A node whose own records are equally recent keeps using
// them, because they have more detail than a peer's list.
func TestMemberRefreshKeepsCurrentView(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 2, nil)
		l, f := tc.leader(), tc.followers()[0]
		tc.addAccount(l, "jansen")
		f.Node.Close()
		tc.start(f) // its view is now built at a later entry than the leader's
		if from, to := l.view.Load().peers.Applied, f.view.Load().peers.Applied; from >= to {
			t.Fatalf("the leader's peer list is from entry %d, the follower's from %d; want the follower's to be newer", from, to)
		}
		l.refreshMembers()
		if b := l.view.Load(); b.fromPeerList || b.byName[f.name].Version != "test" {
			t.Errorf("the leader goes by %+v", b)
		}
	})
}

// One node was down while another joined. Both are now needed for a quorum, although the first has no record of the
// second.
func TestRestartedNodeAcceptsPeerThatJoinedWhileItWasDown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		off := tc.followers()[0]
		off.Node.Close()
		delete(tc.nodes, off.name)
		tc.join("n4")
		tc.addAccount(tc.leader(), "jansen")
		for _, o := range tc.nodes {
			if o.name != "n4" {
				o.Node.Close()
				delete(tc.nodes, o.name)
				break
			}
		}
		tc.nodes[off.name] = off
		tc.start(off)
		tc.addAccount(off, "devries")
		for _, o := range tc.nodes {
			tc.eventually(o.name+" has what the others have", func() error {
				a, err := o.Directory().Account("devries")
				if err == nil && a == nil {
					err = errors.New("it lacks an account")
				}
				return err
			})
		}
	})
}

// Before a node becomes a voter, a majority must have saved its key, so that the nodes accept each other after a
// cluster-wide power failure.
func TestQuorumKnowsNodeBeforeItVotes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		n4 := tc.join("n4")
		me, ok, err := n4.Membership().Member("n4")
		if err != nil || !ok {
			t.Fatal(ok, err)
		}
		confirmed := 0
		for _, o := range tc.nodes {
			var p datadir.Peers
			text, err := host.ReadFile(host.MemFS(o.disk), path.Join(o.opts.Dir, datadir.PeersName), datadir.MaxPeersBytes)
			if err == nil {
				err = json.Unmarshal(text, &p)
			}
			if err != nil {
				t.Fatal(err)
			}
			if o != n4 && p.Contains("n4", me.Key) {
				confirmed++
			}
		}
		if confirmed < 2 {
			t.Errorf("%d of 3 know it", confirmed)
		}
	})
}
