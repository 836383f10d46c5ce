package cluster

import (
	"bytes"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func TestMessageCarriesItsFingerprintOnce(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: diskOfPreviousRelease(t)}
	fx.start(false)
	fingerprint := []byte("\xffa fingerprint\x00")
	var m intake.Message
	m.Mail.Enqueue.Size = 4
	m.History.Fingerprint = fingerprint
	for _, login := range []mail.Login{"anna", "bob", "unfiltered"} {
		fx.addAccount(string(login), 1<<20)
		target := spool.Target{Queue: spool.AccountQueue(login), To: []mail.Recipient{{Address: mail.Address(login + "@x.example")}}}
		m.Mail.Enqueue.Targets = append(m.Mail.Enqueue.Targets, target)
		m.History.Decisions = append(m.History.Decisions, history.Decision{HasFingerprint: login != "unfiltered"})
	}

	out, err := fx.node.StoreMessage(t.Context(), m, strings.NewReader("body"), nil)
	fx.must(err)
	last, err := fx.node.logs.LastIndex()
	fx.must(err)
	var entry raft.Log
	fx.must(fx.node.logs.GetLog(last, &entry))
	entries, err := fx.node.History().Lookup(history.AttemptID{ID: out.ID}, "")
	fx.must(err)
	stored := 0
	for _, e := range entries {
		if e.Fingerprint == string(fingerprint) {
			stored++
		}
	}
	if logged := bytes.Count(entry.Data, fingerprint); logged != 1 || stored != 2 {
		t.Errorf("%d fingerprints in the log, %d in the history", logged, stored)
	}
}
