package api

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/remotetest"
)

// export returns the summary of an export, and the text or the error of each message by QUEUE:ID.
func (fx *fixture) export(req wire.Export) (wire.ExportLine, map[string]string) {
	fx.t.Helper()
	req.Path = "/srv/export"
	lines := collect(fx.t, fx.admin.ExportMessages(fx.ctx(), req))
	messages, text := map[string]string{}, ""
	for _, line := range lines[1:] {
		text += string(line.Data)
		if line.Error != "" {
			text = "error: " + line.Error
		}
		if line.ID != "" {
			messages[line.ID], text = text, ""
		}
	}
	return lines[0], messages
}

func TestExportSelectsLikeAListAndCountsWhatItOmits(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("smit")
	fx.putMailboxes([]string{"anna"})
	shared := fx.enqueueInQueues("Hello", "account/jansen", "account/smit")
	held := fx.enqueueBody("mailbox/jansen", "Subject: held\r\n\r\n")
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", IDs: []string{"mailbox/jansen:" + held}}, nil))
	removed := fx.enqueueBody("account/jansen", "Subject: removed\r\n\r\n")
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", IDs: []string{removed}}, nil))
	virus, spam := fx.enqueueVirus(), fx.quarantineSpam("jansen", "spam", "info@jansen.example")
	fx.deleteByPOP3("jansen")
	fx.enqueueSent(&spool.Sender{Login: "jansen"})
	fx.enqueueBody("mailbox/anna", "Subject: private\r\n\r\n")
	before := fx.recordsWith("jansen")

	for _, c := range []struct {
		req           wire.Export
		want, omitted []string
	}{
		{wire.Export{Filter: wire.Filter{Account: "jansen"}}, []string{"account/jansen:" + shared, "mailbox/jansen:" + held}, []string{
			"held for a virus; use --state hold", "in quarantine; use --state quarantine", "in the trash; use --state trash",
			"that customers deleted; use --state deleted", "from the account to remote domains; use --sent",
			"in user mailboxes; use --account with each login in: bsmtpd mailbox users jansen"}},
		{wire.Export{Filter: wire.Filter{Account: "jansen", State: wire.StateQueued}}, []string{"account/jansen:" + shared},
			[]string{"held for a virus; use --state hold"}},
		{wire.Export{Filter: wire.Filter{Queue: "quarantine/jansen"}}, nil, []string{"in quarantine; use --state quarantine"}},
		{wire.Export{Filter: wire.Filter{State: wire.StateHold}}, []string{"account/jansen:" + virus}, nil},
		{wire.Export{Filter: wire.Filter{State: wire.StateQuarantine}}, []string{"quarantine/jansen:" + spam}, nil},
		{wire.Export{Filter: wire.Filter{State: wire.StateTrash}}, []string{"account/jansen:" + removed}, nil},
		{wire.Export{IDs: []string{virus, spam, spam}}, []string{"account/jansen:" + virus, "quarantine/jansen:" + spam}, nil},
		{wire.Export{IDs: []string{shared, "account/smit:" + shared}}, []string{"account/jansen:" + shared, "account/smit:" + shared}, nil},
		{wire.Export{IDs: []string{"account/smit:" + shared}}, []string{"account/smit:" + shared}, nil},
	} {
		summary, messages := fx.export(c.req)
		if got := slices.Sorted(maps.Keys(messages)); !slices.Equal(got, c.want) || summary.Total != len(got) {
			t.Errorf("%+v: exported %q of %d, want %q", c.req, got, summary.Total, c.want)
		}
		var omitted []string
		for _, text := range c.omitted {
			omitted = append(omitted, "1 message "+text)
		}
		if !slices.Equal(summary.Omitted, omitted) {
			t.Errorf("%+v: omitted %q, want %q", c.req, summary.Omitted, omitted)
		}
	}
	after := fx.recordsWith("jansen")
	for key, value := range before {
		if after[key] != value {
			t.Errorf("an export changed the record %q", key)
		}
	}
	if summary, _ := fx.export(wire.Export{IDs: []string{"mailbox/smit:" + shared}}); !slices.Equal(summary.Missing, []string{"mailbox/smit:" + shared}) {
		t.Errorf("missing: %q", summary.Missing)
	}
}

func TestExportedEnvelopeNamesOnlyTheSelectedRecipients(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("smit")
	content := "\r\n" + strings.Repeat("a line of a message that needs several chunks\r\n", 3000)
	text := "Delivered-To: forged@jansen.example\r\n" + content
	fx.mustApplyTxn(func(txn *spool.Txn) error {
		_, err := txn.EnqueueFiltered(asFiltered(spool.Enqueue{Envelope: mail.Envelope{From: "a@else.example"}, Size: int64(len(text)), Targets: []spool.Target{
			{Queue: "account/jansen", To: []mail.Recipient{{Address: "anna@jansen.example"}, {Address: "bcc@jansen.example"}}},
			{Queue: "account/smit", To: []mail.Recipient{{Address: "info@smit.example"}}},
		}}), []byte(text))
		return err
	})
	for filter, recipients := range map[wire.Filter][]string{
		{Account: "jansen"}:                {"anna@jansen.example", "bcc@jansen.example"},
		{Recipient: "Anna@jansen.example"}: {"anna@jansen.example"},
		{Domain: "smit.example"}:           {"info@smit.example"},
	} {
		want := "Return-Path: <a@else.example>\r\n"
		for _, to := range recipients {
			want += fmt.Sprintf("Delivered-To: %s\r\nX-Original-To: %[1]s\r\nX-Envelope-To: %[1]s\r\n", to)
		}
		want += "Old-Deliv-To: forged@jansen.example\r\n" + content
		_, messages := fx.export(wire.Export{Filter: filter})
		if got := slices.Collect(maps.Values(messages)); !slices.Equal(got, []string{want}) {
			t.Errorf("%+v: got %.300q, want %.300q", filter, got, want)
		}
	}
}

func TestExportContinuesAfterAnUnreadableMessage(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	damaged, intact := fx.enqueueBody("account/jansen", "Subject: 1\r\n\r\n"), fx.enqueueBody("account/jansen", "Subject: 2\r\n\r\n")
	id, _ := mail.ParseID(damaged)
	m, _, err := fx.Spool().Message("account/jansen", id)
	noError(t, err)
	fx.mustApplyTxn(func(txn *spool.Txn) error { return txn.Tx.Delete(body.ChunkKey(m.Body, 0)) })
	_, messages := fx.export(wire.Export{All: true})
	if !strings.HasPrefix(messages["account/jansen:"+damaged], "error: ") || !strings.HasSuffix(messages["account/jansen:"+intact], "Subject: 2\r\n\r\n") {
		t.Errorf("exported %q", messages)
	}
}

func TestExportReadsTheObjectStoreAndStopsIfThatIsDown(t *testing.T) {
	store := &remotetest.Store{}
	fx, stored, _ := newRemoteFixture(t, store)
	store.Upload(t, remotetest.Direct(fx.apply), fx.Spool())
	if _, messages := fx.export(wire.Export{All: true}); !strings.HasSuffix(messages["mailbox/jansen:"+stored], "needle\r\n") {
		t.Errorf("exported %q", messages)
	}
	store.Stop()
	var last error
	for _, last = range fx.admin.ExportMessages(fx.ctx(), wire.Export{All: true, Path: "/srv"}) {
	}
	wantKind(t, last, mail.Unavailable, wire.ObjectStoreFailure)
}

func TestExportNeedsASelectionAndAnAuditRecord(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueueBody("account/jansen", "Subject: 1\r\n\r\n")
	for _, req := range []wire.Export{
		{Path: "/srv"},
		{Path: "/srv", IDs: []string{""}},
		{Path: "/srv", IDs: []string{"account/jansen"}},
		{Path: "/srv", IDs: []string{id}, All: true},
		{Path: "/srv", Filter: wire.Filter{Account: "typo"}},
		{All: true}, // the audit record is rejected without a path
	} {
		for line, err := range fx.admin.ExportMessages(fx.ctx(), req) {
			if err == nil {
				t.Errorf("%+v: got %+v", req, line)
			}
		}
	}
	fx.export(wire.Export{All: true})
	if records := collect(t, fx.admin.Audit(fx.ctx(), client.AuditFilter{Action: "queue export"}, client.Page{})); len(records) != 1 {
		t.Errorf("audit records: %+v", records)
	}
}
