package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/events"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// newForwardingFixture has a user who forwards to current@private.example, and returns a client of the partner.
func newForwardingFixture(t *testing.T) (*fixture, *client.Client) {
	fx := newSchoolFixture(t, "")
	ctx := fx.ctx()
	fx.addUser("acme", "partner")
	noError(t, fx.admin.SetPartner(ctx, "jansen", "acme"))
	fx.must(fx.admin.SetFeed(ctx, "jansen", true))
	noError(t, fx.sessionOf("account/ursula").PutForward(ctx, ursulaAddress, copyTo("current@private.example")))
	noError(t, fx.admin.PutForward(ctx, "sales@jansen.example", copyTo("agent@public.example")))
	return fx, fx.logIn("acme", longPassword).For("jansen")
}

// recordEntries records and publishes the entries of one message.
func (fx *fixture) recordEntries(entries ...history.Entry) {
	fx.must(nil, fx.apply(func(txn *spool.Txn) error {
		id := txn.NewID()
		w := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: id}
		publish := func(e events.Event) { fx.must(events.Publish(txn.Tx, txn.Now, events.GlobalState{}, "jansen", e)) }
		for _, entry := range entries {
			fx.must(nil, w.RecordArrival(id, &entry.Attempt))
			publish(events.FromAttempt(history.AttemptID{ID: id}, &entry.Attempt, 0))
			for _, e := range entry.Events {
				fx.must(nil, w.RecordEvent(entry.Login, id, e))
				publish(events.FromHistoryEvent(id, &e))
			}
		}
		return nil
	}))
}

func TestPartnerSeesNoUsersForwardInEntriesOfOlderProtocols(t *testing.T) {
	fx, partner := newForwardingFixture(t)
	ctx := fx.ctx()
	bounced := func(from mail.Address, to ...mail.Address) history.Entry {
		a := history.Attempt{Login: "jansen", From: from, To: to, Outbound: from.Domain() == "jansen.example"}
		return history.Entry{Attempt: a, Events: []history.Event{{Kind: history.Bounced, To: to, Text: fmt.Sprint("550 unknown: ", to)}}}
	}
	forwarded := func(login mail.Login, from, to mail.Address) history.Entry {
		a := history.Attempt{Login: login, From: from, To: []mail.Address{to}}
		return history.Entry{Attempt: a, Events: []history.Event{{Kind: history.Forwarded, To: a.To, Text: "to former@private.example"}}}
	}
	fx.recordEntries(bounced("lawyer@world.example", "former@private.example"), forwarded("ursula", "lawyer@world.example", ursulaAddress))
	fx.recordEntries(bounced("office@jansen.example", "former@private.example"), forwarded("ursula", "office@jansen.example", ursulaAddress))
	fx.recordEntries(bounced("office@jansen.example", "current@private.example"))
	fx.recordEntries(bounced("office@jansen.example", "supplier@world.example"))
	fx.recordEntries(bounced("client@world.example", "agent@public.example", "former@private.example"))
	fx.recordEntries(forwarded("jansen", "client@world.example", "sales@jansen.example"))

	feed, err := partner.Events(ctx, "jansen", client.EventQuery{})
	noError(t, err)
	for _, view := range []any{feed, collect(t, partner.History(ctx, wire.HistoryFilter{}, client.Page{}))} {
		text := fmt.Sprint(view)
		for word, want := range map[string]bool{"private.": false, "lawyer@": false, "unknown: [supplier@": true, "agent@": true, "sales@": true} {
			if strings.Contains(text, word) != want {
				t.Errorf("%q must be shown: %v; got %s", word, want, text)
			}
		}
	}
	if rows := collect(t, partner.History(ctx, wire.HistoryFilter{To: "former@private.example"}, client.Page{})); len(rows) > 0 {
		t.Errorf("a search confirms the private address: %+v", rows)
	}
}

func TestPartnerSeesNoUsersForwardInASharedOutboundQueue(t *testing.T) {
	fx, partner := newForwardingFixture(t)
	const queue = "out/private.example"
	enqueue := func(to mail.Address, c spool.Copy) (out spool.EnqueueResult) {
		m := spool.Enqueue{Size: 2, Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: to}}}}}
		noError(t, fx.apply(func(txn *spool.Txn) (err error) {
			out, err = txn.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: m, Copies: []spool.Copy{c}}, []byte("hi"))
			return err
		}))
		return out
	}
	for _, c := range []spool.Copy{ // as stored before spool.ForwardingVersion
		{Sender: &spool.Sender{Login: "jansen", Forwarded: true}},
		{Sender: &spool.Sender{Login: "jansen"}, PrependHeaders: "Delivered-To: " + ursulaAddress + "\r\n"},
	} {
		_, err := partner.ExplainRelay(fx.ctx(), enqueue("former@private.example", c).ID.String())
		wantKind(t, err, mail.NotFound, "")
	}
	noError(t, fx.apply(func(txn *spool.Txn) error {
		fx.must(spool.Claim{Queue: queue, Node: "n1", Session: 7, Until: txn.Now.Add(time.Minute), Cause: spool.CauseTimer}.Apply(txn))
		return errOf(spool.Finish{Queue: queue, Session: 7, Outcome: spool.OutcomeDone, Began: txn.Now, Reason: "452 former@ is full"}.Apply(txn))
	}))
	own := enqueue("supplier@private.example", spool.Copy{Sender: &spool.Sender{Login: "jansen"}})
	got, err := partner.ExplainRelay(fx.ctx(), own.ID.String())
	if err != nil || strings.Contains(fmt.Sprint(got), "former@") {
		t.Errorf("the diagnosis must not quote the reply to another message: %+v, %v", got, err)
	}
}
