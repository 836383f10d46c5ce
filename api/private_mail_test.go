package api

import (
	"io"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/account/events"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// newPartnerFixture has the account jansen, and returns a client of its partner.
func newPartnerFixture(t *testing.T) (*fixture, *client.Client) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("acme", "partner")
	noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
	return fx, fx.logIn("acme", longPassword).For("jansen")
}

func TestPartnerCannotReachMailInTheMailbox(t *testing.T) {
	fx, partner := newPartnerFixture(t)
	ctx, text := fx.ctx(), "Subject: private\r\n\r\ntext\r\n"
	queued, stored, removed := fx.enqueueBody("account/jansen", text), fx.enqueueBody("mailbox/jansen", text), fx.enqueueBody("mailbox/jansen", text)
	fx.must(fx.admin.Act(ctx, wire.Action{Action: "remove", IDs: []string{removed}}, nil))
	customer := fx.logIn("jansen", "jansenjansen")

	noError(t, partner.Body(ctx, io.Discard, queued, false))
	for _, id := range []string{stored, removed} {
		noError(t, customer.Body(ctx, io.Discard, id, false))
		for _, err := range []error{
			errOf(partner.Message(ctx, id)),
			partner.Body(ctx, io.Discard, id, false),
			partner.Body(ctx, io.Discard, id, true),
			partner.TrainMessage(ctx, id, client.TrainOptions{As: wire.Spam}),
		} {
			wantKind(t, err, mail.NotFound, "is not in the queue")
		}
	}
	if rows := collect(t, partner.Messages(ctx, wire.Filter{}, client.Page{})); len(rows) != 1 || rows[0].QueueID != queued {
		t.Errorf("the partner lists %+v, want only %s", rows, queued)
	}
	if rows := collect(t, partner.Messages(ctx, wire.Filter{State: wire.StateTrash}, client.Page{})); len(rows) != 0 {
		t.Errorf("the partner lists %+v in the trash", rows)
	}
	if rows := collect(t, partner.QueuesIn(ctx, wire.StateTrash, false, false, client.Page{})); len(rows) != 0 {
		t.Errorf("the partner's trash summary has %+v", rows)
	}
	for _, f := range []wire.Filter{{State: wire.StateMailbox}, {Queue: "Mailbox/Jansen"}} {
		_, err := partner.Act(ctx, wire.Action{Action: "remove", Filter: &f, All: true}, nil)
		wantKind(t, err, mail.Denied, "customer's mailbox")
	}
	for _, a := range []wire.Action{
		{Action: "remove", IDs: []string{stored}},
		{Action: "remove", All: true, Queues: []string{"mailbox/jansen"}},
		{Action: "requeue", IDs: []string{removed}},
		{Action: "purge", All: true},
	} {
		if p, err := partner.Act(ctx, a, nil); err != nil || p.Done != 0 {
			t.Errorf("%+v: %+v, %v", a, p, err)
		}
	}
}

func TestPartnerSeesNoEnvelopesOfMailboxMail(t *testing.T) {
	fx, partner := newPartnerFixture(t)
	ctx := fx.ctx()
	fx.must(fx.admin.SetFeed(ctx, "jansen", true))
	arrive := func(to mail.Address) (id mail.ID) {
		noError(t, fx.apply(func(txn *spool.Txn) error {
			id = txn.NewID()
			a := history.Attempt{Login: "jansen", From: "anna@example.net", To: []mail.Address{to}, Client: netip.MustParseAddr("192.0.2.1")}
			if _, err := events.Publish(txn.Tx, txn.Now, events.GlobalState{}, "jansen", events.FromAttempt(history.AttemptID{ID: id}, &a, 0)); err != nil {
				return err
			}
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: id}
			return historyWriter.RecordArrival(id, &a)
		}))
		return id
	}
	start := fx.Now().Std()
	queued, stored := arrive("info@jansen.example").String(), arrive("jansen@provider.example").String()
	header := wire.HeaderFields{Summary: []string{}, Received: []string{
		"from x ([192.0.2.1]) by mx.else.example for <jansen@provider.example>; " + start.Format(time.RFC1123Z)}}

	for _, c := range []struct {
		name   string
		client *client.Client
		sees   bool
		newest string
	}{{"partner", partner, false, queued}, {"customer", fx.logIn("jansen", "jansenjansen"), true, stored}} {
		if rows := collect(t, c.client.History(ctx, wire.HistoryFilter{}, client.Page{Limit: 1})); len(rows) != 1 || rows[0].ID != c.newest {
			t.Errorf("%s: the history begins with %+v, want %s", c.name, rows, c.newest)
		}
		if _, err := c.client.MessageHistory(ctx, stored); (err == nil) != c.sees {
			t.Errorf("%s: history by ID: %v", c.name, err)
		}
		if got, err := c.client.CheckHeader(ctx, header); err != nil || (got.Message != nil) != c.sees {
			t.Errorf("%s: header check: %+v, %v", c.name, got.Message, err)
		}
		got, err := c.client.Events(ctx, "jansen", client.EventQuery{})
		if err != nil || len(got.Events) == 0 || (len(got.Events) == 2) != c.sees {
			t.Errorf("%s: events: %+v, %v", c.name, got.Events, err)
		}
	}
}

// A partner can change the filter settings, and could so divert the mailbox's mail to the quarantine.
func TestPartnerCannotReachQuarantinedMailForTheMailbox(t *testing.T) {
	fx, partner := newPartnerFixture(t)
	ctx, text := fx.ctx(), "Subject: private\r\n\r\ntext\r\n"
	pushed := fx.enqueueMessage("quarantine/jansen", "anna@example.net", "info@jansen.example", text)
	private := fx.enqueueMessage("quarantine/jansen", "anna@example.net", "jansen@provider.example", text)
	fx.enqueueMessage("quarantine/jansen", "anna@example.net", "info@removed.example", text)
	fx.must(fx.logIn("jansen", "jansenjansen").Quarantined(ctx, private))

	for _, state := range []string{wire.StateQuarantine, wire.StateTrash} {
		if rows := collect(t, partner.Messages(ctx, wire.Filter{State: state}, client.Page{})); len(rows) != 1 || rows[0].QueueID != pushed {
			t.Errorf("%s: the partner lists %+v, want only %s", state, rows, pushed)
		}
		noError(t, partner.Body(ctx, io.Discard, pushed, true))
		wantKind(t, partner.Body(ctx, io.Discard, private, true), mail.NotFound, "is not in the queue")
		if state == wire.StateQuarantine {
			if p, err := partner.ActOnQuarantine(ctx, wire.Action{Action: "remove", All: true}, nil); err != nil || p.Done != 1 {
				t.Errorf("the partner removes %+v, %v", p, err)
			}
			fx.must(fx.admin.ActOnQuarantine(ctx, wire.Action{Action: "remove", IDs: []string{private}}, nil))
		}
	}
}
