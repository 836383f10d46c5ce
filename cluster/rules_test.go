package cluster

import (
	"strings"
	"testing"

	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
)

func TestThereAreNoRulesWhileANodeIsOlder(t *testing.T) {
	tc := newTestCluster(t, 1, nil)
	l := tc.leader()
	tc.waitInitialized(l)
	older := membership.Member{Node: "n9", Address: "127.0.0.1:1", Protocol: 12, Key: make([]byte, 32), Serial: "9", NotAfter: l.Now().Add(pki.NodeCertLifetime)}
	if err := l.writeLocal(func(tx kv.Tx) error { return tx.Set([]byte(membership.Prefix+"m/n9"), kv.Encode(older)) }); err != nil {
		t.Fatal(err)
	}
	l.published.protocol.Store(nil) // writeLocal does not invalidate the cached protocol version
	_, err := command.Propose(t.Context(), l, rulebook.Add{Spec: rulebook.Spec{Action: rulebook.Hold}, By: "op", Reason: "spam"})
	if mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), "node n9 runs an older build") {
		t.Error(err)
	}
	matched := intake.Message{Rules: rulebook.Screening{Matches: []rulebook.Match{{ID: 1}}}}
	if _, err := l.StoreMessage(t.Context(), matched, strings.NewReader(""), nil); mail.KindOf(err) != mail.Limit {
		t.Error("mail that a rule from before is about must stay with its sender:", err)
	}
}
