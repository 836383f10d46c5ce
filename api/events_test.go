package api

import (
	"context"
	"strings"
	"testing"

	"bsmtpd/account/events"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// fakeEvents stores event feeds but sends no webhooks. Package account/events/webhook sends them.
type fakeEvents struct{ fx *fixture }

func (e fakeEvents) Reader() events.Reader { return events.Reader{R: e.fx.store} }
func (fakeEvents) Ready() error            { return nil }

func (fakeEvents) Await(_ context.Context, _ mail.Login, poll func() bool) { poll() }

func (e fakeEvents) Propose(_ context.Context, cmd events.Command) (done events.Result, err error) {
	err = e.fx.apply(func(txn *spool.Txn) (err error) {
		done, err = cmd.Apply(txn.Tx, txn.Now)
		return err
	})
	return done, err
}

func (fakeEvents) DeliverNow(_ context.Context, _ *events.Hook, e *events.Event, by string) (events.Attempt, error) {
	return events.Attempt{At: e.At, Event: e.Position, Kind: e.Kind, Status: 204, By: by}, nil
}

// publishLogin adds a login event to an account's feed.
func (fx *fixture) publishLogin(login mail.Login, by string) {
	fx.t.Helper()
	fx.must(nil, fx.apply(func(txn *spool.Txn) error {
		_, err := events.Publish(txn.Tx, txn.Now, events.GlobalState{}, login, events.Event{Kind: events.Login, By: by})
		return err
	}))
}

func TestANodeThatIsBehindCallsNoCursorWrong(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.must(fx.admin.SetFeed(fx.ctx(), "jansen", true))
	fx.publishLogin("jansen", "radius")
	ahead := events.Position{Number: 2, At: fx.Now() + 1}.Cursor("jansen") // a cursor from a node that is further ahead

	got, err := fx.admin.Events(fx.ctx(), "jansen", client.EventQuery{After: ahead})
	if err != nil || len(got.Events) != 1 || got.Events[0].Data.State != events.GapRestored {
		t.Errorf("a node that has all there is: %+v, %v", got, err)
	}
	fx.admin.ReadStale(nil)
	if got, err = fx.admin.Events(fx.ctx(), "jansen", client.EventQuery{After: ahead}); err != nil || len(got.Events) != 0 || got.Next != ahead {
		t.Errorf("a node that may be behind: %+v, %v", got, err)
	}
}

func TestAWebhookSecretIsShownOnce(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	created, err := fx.admin.AddWebhook(fx.ctx(), "jansen", wire.AddWebhook{URL: " https://Bücher.example/in?key=s3cret#top ", Types: []string{"Delivered, returned"}})
	if err != nil || created.URL != "https://xn--bcher-kva.example/in?key=s3cret" || len(created.Types) != 2 || !strings.HasPrefix(created.Secret, "whsec_") {
		t.Fatalf("%+v, %v", created, err)
	}
	for _, path := range []string{"/webhooks", "/accounts/jansen/webhooks/1", "/audit"} {
		_, text := fx.rawAdmin("GET", wire.Prefix+path, "")
		if !strings.Contains(text, "xn--bcher-kva.example") || strings.Contains(text, created.Secret[6:]) || path == "/audit" && strings.Contains(text, "s3cret") {
			t.Errorf("%s: %s", path, text)
		}
	}
}

func TestAPartnerSeesOnlyTheHostOfAWebhook(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("acme", "partner")
	noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
	fx.must(fx.admin.AddWebhook(fx.ctx(), "jansen", wire.AddWebhook{URL: "https://jansen.example/s3cret"}))
	_, hook, err := fakeEvents{fx}.Reader().FindHook(events.HookID{Login: "jansen", Number: 1})
	fx.must(nil, err)
	fx.must(fakeEvents{fx}.Propose(fx.ctx(), events.RecordProgress{Hook: hook.ID(), Version: hook.Version, Attempts: []events.Attempt{{At: fx.Now(), Status: 404, Response: "no /s3cret here"}}}))

	acme := fx.logIn("acme", longPassword).For("jansen")
	one, err := acme.Webhook(fx.ctx(), "jansen", 1)
	fx.must(nil, err)
	for _, h := range []wire.Webhook{one, collect(t, acme.Webhooks(fx.ctx(), "jansen"))[0]} {
		if h.URL != "https://jansen.example" || h.Calls[0].Status != 404 || h.Calls[0].Words != "" {
			t.Errorf("the partner sees %+v", h)
		}
	}
}
