package cluster

import (
	"strings"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// While a member does not support tracing, mail and refusals are stored with the older commands.
func TestMailFlowsUntracedWhileANodeIsOlder(t *testing.T) {
	tc := newTestCluster(t, 1, nil)
	l := tc.leader()
	tc.waitInitialized(l)
	const received = "Received: by x; date\r\n"
	for _, protocol := range []int{machine.ProtocolVersion, 16} {
		member := membership.Member{Node: "n9", Address: "127.0.0.1:1", Protocol: protocol, Key: make([]byte, 32), Serial: "9", NotAfter: l.Now().Add(pki.NodeCertLifetime)}
		if err := l.writeLocal(func(tx kv.Tx) error { return tx.Set([]byte(membership.Prefix+"m/n9"), kv.Encode(member)) }); err != nil {
			t.Fatal(err)
		}
		l.published.protocol.Store(nil) // writeLocal does not invalidate the cached protocol version
		traced := protocol != 16

		m := intake.Message{Mail: spool.EnqueueFiltered{Received: spool.Received{Header: received, IDOffset: strings.IndexByte(received, ';')},
			Enqueue: spool.Enqueue{Size: int64(len(received)), Targets: []spool.Target{{Queue: "out/x.example", To: []mail.Recipient{{Address: "a@x.example"}}}}}}}
		out, err := l.StoreMessage(t.Context(), m, strings.NewReader(received), func() (rulebook.Screening, error) { return rulebook.Screening{}, nil })
		if err != nil {
			t.Fatal(err)
		}
		if stored, ok, err := l.Spool().Message("out/x.example", out.ID); !ok || strings.Contains(stored.PrependHeaders, out.ID.String()) != traced {
			t.Errorf("protocol %d: stored %+v, %v", protocol, stored, err)
		}

		refusal := history.Attempt{Verdict: history.Reject, Size: int64(protocol), Headers: history.Headers{MessageID: "<1@x>"}}
		if err := l.RecordRefusals(t.Context(), history.RecordRefusals{Attempts: []history.Attempt{refusal}}); err != nil {
			t.Fatal(err)
		}
		page, err := l.History().Search(&history.Query{AllAccounts: true}, history.Cursor{}, 1)
		if err != nil || len(page.Entries) != 1 || page.Entries[0].Size != refusal.Size || (page.Entries[0].Headers == refusal.Headers) != traced {
			t.Errorf("protocol %d: recorded %+v, %v", protocol, page.Entries, err)
		}
	}
}
