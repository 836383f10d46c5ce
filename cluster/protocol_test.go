package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// After a crash the member records may exist only in the log. Members at an older protocol version would stop at an
// entry that is proposed with this build's version before the log is replayed.
func TestANodeWithoutMemberRecordsAssumesOlderPeers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 2, nil)
		tc.waitConverged()
		leader, follower := tc.leader(), tc.followers()[0]
		tc.kill(follower)
		tc.kill(leader)
		n := tc.boot(leader)                       // it has no quorum, so it applies nothing
		err := n.writeLocal(func(tx kv.Tx) error { // in case the state was flushed
			return errors.Join(tx.Delete([]byte(membership.Prefix+"m/"+leader.name)), tx.Delete([]byte(membership.Prefix+"m/"+follower.name)))
		})
		if err != nil {
			t.Fatal(err)
		}
		n.published.protocol.Store(nil) // writeLocal does not invalidate the cached protocol version
		active, err := machine.ActiveProtocol(n.db)
		if protocol, _ := n.CommonProtocol(); err != nil || protocol != 1 || n.entryProtocol() > max(active, 1) {
			t.Errorf("commands of version %d are proposed in entries of version %d; active: %d, %v", protocol, n.entryProtocol(), active, err)
		}
	})
}

// addMemberRecord makes n believe in a member n9 with the given protocol version.
func addMemberRecord(t *testing.T, n *Node, protocol int) {
	t.Helper()
	member := membership.Member{Node: "n9", Address: "127.0.0.1:1", Protocol: protocol, Key: make([]byte, 32), Serial: "9", NotAfter: n.Now().Add(pki.NodeCertLifetime)}
	if err := n.writeLocal(func(tx kv.Tx) error { return tx.Set([]byte(membership.Prefix+"m/n9"), kv.Encode(member)) }); err != nil {
		t.Fatal(err)
	}
	n.published.protocol.Store(nil) // writeLocal does not invalidate the cached protocol version
}

const receivedHeader = "Received: by x; date\r\n"

// storeOutbound stores a message of the given size, which starts with receivedHeader.
func storeOutbound(t *testing.T, n *Node, source intake.Source, size int) (spool.EnqueueResult, error) {
	m := intake.Message{Source: source, Mail: spool.EnqueueFiltered{Received: spool.Received{Header: receivedHeader, IDOffset: strings.IndexByte(receivedHeader, ';')},
		Enqueue: spool.Enqueue{Size: int64(size), Targets: []spool.Target{{Queue: "out/x.example", To: []mail.Recipient{{Address: "a@x.example"}}}}}}}
	return n.StoreMessage(t.Context(), m, strings.NewReader(receivedHeader+strings.Repeat("x", size)), nil)
}

func TestMailFlowsWhileAMemberRunsThePreviousRelease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		l := tc.leader()
		tc.waitInitialized(l)
		addMemberRecord(t, l.Node, machine.PreviousProtocol)
		out, err := storeOutbound(t, l.Node, intake.Client, 100)
		if err != nil || len(l.Warnings()) > 0 {
			t.Fatal(err, l.Warnings())
		}
		if stored, ok, err := l.Spool().Message("out/x.example", out.ID); !ok || !strings.Contains(stored.PrependHeaders, out.ID.String()) {
			t.Errorf("stored %+v, %v", stored, err)
		}
	})
}

func TestLoginOmitsTunnelEndsWhileAMemberRunsThePreviousRelease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		l := tc.leader()
		tc.waitInitialized(l)
		accounts := directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}}}
		if _, err := command.Propose(t.Context(), l.Node, accounts); err != nil {
			t.Fatal(err)
		}
		addMemberRecord(t, l.Node, machine.PreviousProtocol)
		e := directory.Event{Kind: directory.EventStart, Login: "jansen", NAS: "lac", Session: "1", Details: directory.EventDetails{TunnelEnds: "e"}}
		if _, err := l.Login(t.Context(), e); err != nil {
			t.Fatal(err)
		}
		if p, err := l.Directory().Presence("jansen", l.Now(), 0); len(p.Sessions) != 1 || p.Sessions[0].TunnelEnds != "" {
			t.Errorf("stored %+v, %v", p, err)
		}
	})
}

// The member n9 runs the previous release, which has not finalized its own upgrade.
func TestANodeChangesNothingBelowThePreviousProtocol(t *testing.T) {
	const old = machine.PreviousProtocol - 1
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		l, ctx := tc.leader(), t.Context()
		tc.waitInitialized(l)
		if _, err := storeOutbound(t, l.Node, intake.Client, 100); err != nil {
			t.Fatal(err)
		}
		addMemberRecord(t, l.Node, machine.PreviousProtocol)
		lowerProtocol(t, l.Node, old)
		tc.kill(l)
		n := tc.boot(l).Node
		if err := n.WaitReady(ctx); err != nil {
			t.Fatal(err)
		}

		settings := machine.DefaultSettings()
		settings.Limits.Quota++
		if err := n.PutSettings(ctx, settings); err != nil || n.Settings() == settings {
			t.Errorf("the settings have not been withheld: %v", err)
		}
		_, storeErr := storeOutbound(t, n, intake.Client, 100)
		_, claimErr := n.Claim(ctx, spool.Claim{Queue: "out/x.example", Node: l.name, TTL: time.Minute, Cause: spool.CauseOperator})
		_, finalizeErr := n.Finalize(ctx, "op")
		for i, err := range []error{storeErr, claimErr, finalizeErr} {
			if mail.KindOf(err) != mail.Unavailable {
				t.Errorf("change %d: %v", i, err)
			}
		}
		if got := strings.Join(n.Warnings().Texts(), "\n"); !strings.Contains(got, `n9 (version 25); run "bsmtpd cluster finalize" on a named node`) {
			t.Errorf("the warnings do not name the member: %s", got)
		}
		waitCtx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if n.AwaitUpgrade(waitCtx) == nil {
			t.Error("AwaitUpgrade has not waited")
		}
		if err := errors.Join(n.Barrier(ctx), checkProtocol(n, old)); err != nil {
			t.Error(err)
		}

		if _, err := command.Propose(ctx, n, membership.RemoveMember{Node: "n9", By: "op"}); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(n.AwaitUpgrade(ctx), checkProtocol(n, machine.ProtocolVersion)); err != nil || n.Settings() != settings {
			t.Errorf("after the removal, the settings are %+v: %v", n.Settings(), err)
		}
	})
}

// lowerProtocol makes the data directory of n that of an older release, from its next start.
func lowerProtocol(t *testing.T, n *Node, protocol int) {
	t.Helper()
	err := n.writeLocal(func(tx kv.Tx) error {
		return tx.Set([]byte("0/protocol"), binary.BigEndian.AppendUint64(nil, uint64(protocol)))
	})
	if err = errors.Join(err, n.db.Flush(), n.updateIdentity(func(id *datadir.Identity) { id.Protocol = protocol })); err != nil {
		t.Fatal(err)
	}
}

// The record of a sole member has the version of the build that ran before. The node must update it before it is ready,
// even if it no longer has a cluster port.
func TestAnUpgradedSoleMemberAcceptsMailWhenReady(t *testing.T) {
	t.Parallel()
	for name, withPort := range map[string]bool{"with a cluster port": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				tc := newTestCluster(t, 1, nil)
				l := tc.leader()
				tc.waitInitialized(l)
				m := l.view.Load().byName[l.name]
				m.Protocol = machine.PreviousProtocol - 1
				if err := l.writeLocal(func(tx kv.Tx) error { return tx.Set([]byte(membership.Prefix+"m/"+l.name), kv.Encode(m)) }); err != nil {
					t.Fatal(err)
				}
				l.published.protocol.Store(nil)
				if err := l.db.Flush(); err != nil || l.CheckIntake() == nil {
					t.Fatalf("the node accepts mail with an old record (%v)", err)
				}
				tc.eventually("the metric shows the deferral", func() error {
					families, err := l.opts.Registry.Gatherer().Gather()
					for _, f := range families {
						if f.GetName() == "bsmtpd_cluster_members_too_old" && f.GetMetric()[0].GetGauge().GetValue() == 1 {
							return nil
						}
					}
					return fmt.Errorf("it is not set: %v", err)
				})
				tc.kill(l)
				if !withPort {
					l.address = ""
				}
				n := tc.boot(l)
				if err := n.WaitReady(t.Context()); err != nil {
					t.Fatal(err)
				}
				if _, err := storeOutbound(t, n.Node, intake.Client, 100); err != nil {
					t.Error(err)
				}
			})
		})
	}
}
