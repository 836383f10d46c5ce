package enforce

import (
	"testing"

	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/remotetest"
)

// remoteNode is a fakeNode with a spool.
type remoteNode struct {
	*fakeNode
	store *remotetest.Store
}

func (n remoteNode) Spool() spool.Reader { return spool.Reader{R: n.tx, Remote: n.store} }

func TestASubjectRuleIsNotSkippedWhenTheStoreFails(t *testing.T) {
	for _, noSummaries := range []bool{false, true} {
		e, fake := newEnforcer(t, rulebook.Spec{Action: rulebook.Hold, When: rulebook.Conditions{Subject: "invoice"}})
		n := remoteNode{fake, &remotetest.Store{NoSummaries: noSummaries}}
		e.Cluster = n
		var lastID uint64
		txn := &spool.Txn{Tx: n.tx, Now: noon, Settings: spool.DefaultSettings(), NewID: func() mail.ID { lastID++; return mail.NewID(lastID, 0) },
			Charge: func(spool.QueueName, int64) (spool.TargetResult, error) { return spool.TargetResult{}, nil }}
		data := []byte("Subject: invoice\r\n\r\n")
		result, err := txn.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: spool.Enqueue{Size: int64(len(data)),
			Targets: []spool.Target{{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}}}}}, data)
		if err != nil {
			t.Fatal(err)
		}
		n.store.Upload(t, remotetest.Direct(func(f func(*spool.Txn) error) error { return f(txn) }), n.Spool())
		n.store.Stop()
		m, _, _ := n.Spool().Message("account/jansen", result.ID)
		check := func(what string, matched bool, err error) {
			if matched == noSummaries || body.IsRemoteError(err) != noSummaries {
				t.Errorf("%s, without summaries %v: matched %v, %v", what, noSummaries, matched, err)
			}
		}
		if !e.BlocksDelivery(&m) {
			t.Error("the message is delivered")
		}
		id, err := e.WouldHold(m)
		check("release check", id != 0, err)
		s, err := e.ScreenStored(1, func(int) (*spool.Message, error) { return &m, nil })
		check("release", len(s.Matches) > 0, err)
		rules, _ := e.ruleSet()
		var found *spool.Message
		for found = range e.scanQueued(rules.Rules[0], &err) {
		}
		check("scan", found != nil, err)
	}
}
