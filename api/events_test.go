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

// crier keeps the rows of feeds, and calls nobody. Package account/events/webhook has who does.
type crier struct{ w *town }

func (c crier) Reader() events.Reader { return events.Reader{R: c.w.store} }
func (crier) Ready() error            { return nil }

func (crier) Await(_ context.Context, _ mail.Login, look func() bool) { look() }

func (c crier) Propose(_ context.Context, cmd events.Command) (done events.Result, err error) {
	err = c.w.apply(func(m *spool.Txn) (err error) {
		done, err = cmd.Apply(m.Tx, m.Now)
		return err
	})
	return done, err
}

func (crier) DeliverNow(_ context.Context, _ *events.Hook, e *events.Event, by string) (events.Attempt, error) {
	return events.Attempt{At: e.At, Event: e.Position, Kind: e.Kind, Status: 204, By: by}, nil
}

// happens adds a login to a feed.
func (w *town) happens(login mail.Login, by string) {
	w.t.Helper()
	w.must(nil, w.apply(func(m *spool.Txn) error {
		_, err := events.Publish(m.Tx, m.Now, events.GlobalState{}, login, events.Event{Kind: events.Login, By: by})
		return err
	}))
}

func TestANodeThatIsBehindCallsNoCursorWrong(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.must(w.admin.SetFeed(w.ctx(), "jansen", true))
	w.happens("jansen", "radius")
	ahead := events.Position{Number: 2, At: w.Now() + 1}.Cursor("jansen") // as another node has given it

	got, err := w.admin.Events(w.ctx(), "jansen", client.EventQuery{After: ahead})
	if err != nil || len(got.Events) != 1 || got.Events[0].Data.State != events.GapRestored {
		t.Errorf("a node that has all there is: %+v, %v", got, err)
	}
	w.admin.ReadStale(nil)
	if got, err = w.admin.Events(w.ctx(), "jansen", client.EventQuery{After: ahead}); err != nil || len(got.Events) != 0 || got.Next != ahead {
		t.Errorf("a node that may be behind: %+v, %v", got, err)
	}
}

func TestTheSecretOfAWebhookIsToldOnce(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	made, err := w.admin.AddWebhook(w.ctx(), "jansen", wire.AddWebhook{URL: " https://Bücher.example/in?key=s3cret#top ", Types: []string{"Delivered, returned"}})
	if err != nil || made.URL != "https://xn--bcher-kva.example/in?key=s3cret" || len(made.Types) != 2 || !strings.HasPrefix(made.Secret, "whsec_") {
		t.Fatalf("%+v, %v", made, err)
	}
	for _, path := range []string{"/webhooks", "/accounts/jansen/webhooks/1", "/audit"} {
		_, text := w.rawAdmin("GET", wire.Prefix+path, "")
		if !strings.Contains(text, "xn--bcher-kva.example") || strings.Contains(text, made.Secret[6:]) || path == "/audit" && strings.Contains(text, "s3cret") {
			t.Errorf("%s: %s", path, text)
		}
	}
}

func TestAPartnerSeesOnlyTheHostOfAWebhook(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.person("acme", "partner")
	run(t, w.admin.SetPartner(w.ctx(), "jansen", "acme"))
	w.must(w.admin.AddWebhook(w.ctx(), "jansen", wire.AddWebhook{URL: "https://jansen.example/s3cret"}))
	_, hook, err := crier{w}.Reader().FindHook(events.HookID{Login: "jansen", Number: 1})
	w.must(nil, err)
	w.must(crier{w}.Propose(w.ctx(), events.RecordProgress{Hook: hook.ID(), Version: hook.Version, Attempts: []events.Attempt{{At: w.Now(), Status: 404, Response: "no /s3cret here"}}}))

	acme := w.logIn("acme", longPassword).For("jansen")
	one, err := acme.Webhook(w.ctx(), "jansen", 1)
	w.must(nil, err)
	for _, h := range []wire.Webhook{one, collect(t, acme.Webhooks(w.ctx(), "jansen"))[0]} {
		if h.URL != "https://jansen.example" || h.Calls[0].Status != 404 || h.Calls[0].Words != "" {
			t.Errorf("he sees %+v", h)
		}
	}
}
