package api

import (
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/remotetest"
)

// newRemoteFixture returns a fixture in which jansen has one message in the mailbox and one in quarantine.
func newRemoteFixture(t *testing.T, store *remotetest.Store) (fx *fixture, stored, quarantined string) {
	fx = newSimulatedFixture(t)
	fx.remote = store
	fx.addAccount("jansen")
	fx.enableWebmail()
	stored = fx.enqueueBody("mailbox/jansen", "X-Mailer: x\r\nSubject: caf\xe9\r\nFrom: Anna <anna@else.example>\r\nContent-Type: text/plain; charset=latin1\r\n\r\nneedle\r\n")
	return fx, stored, fx.quarantineSpam("jansen", "spam", "info@jansen.example")
}

func TestListsOfRemoteMailReadNoObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &remotetest.Store{}
		fx, stored, _ := newRemoteFixture(t, store)
		list := func() []any {
			all, err := fx.admin.ListMail(fx.ctx(), "jansen", 1, wire.MailQuery{})
			noError(t, err)
			found, err := fx.admin.ListMail(fx.ctx(), "jansen", 1, wire.MailQuery{Words: "café", In: "subject"})
			noError(t, err)
			m, err := fx.admin.Message(fx.ctx(), stored)
			noError(t, err)
			quarantine := collect(t, fx.admin.QuarantinePreviewsNewestFirst(fx.ctx(), wire.Filter{Account: "jansen", Subject: "won"}, client.Page{}))
			if len(found.Letters) != 1 || len(quarantine) != 1 || quarantine[0].Words == "" || m.From == "" {
				t.Fatalf("%+v, %+v, %+v", found, quarantine, m)
			}
			return []any{all, found, m.From, m.Subject, quarantine}
		}
		local := list()
		store.Upload(t, remotetest.Direct(fx.apply), fx.Spool())
		remote := list()
		if reads, _ := store.Reads(); reads > 0 || !reflect.DeepEqual(remote, local) {
			t.Errorf("%d reads\n got %+v\nwant %+v", reads, remote, local)
		}
	})
}

func TestAFailingObjectStoreIsATemporaryError(t *testing.T) {
	store := &remotetest.Store{NoSummaries: true}
	fx, stored, quarantined := newRemoteFixture(t, store)
	store.Upload(t, remotetest.Direct(fx.apply), fx.Spool())
	customer, place := fx.customerClient("jansen"), client.MailRef{Login: "jansen", Folder: 1, UID: 1}
	act := func(a wire.Action) error { _, err := fx.admin.ActOnQuarantine(fx.ctx(), a, nil); return err }
	calls := []func() error{
		func() error { _, err := fx.admin.MailMessage(fx.ctx(), place); return err },
		func() error {
			_, err := fx.admin.ListMail(fx.ctx(), "jansen", 1, wire.MailQuery{Words: "needle"})
			return err
		},
		func() error { return fx.admin.Body(fx.ctx(), io.Discard, stored, false) },
		func() error { _, err := fx.admin.Quarantined(fx.ctx(), quarantined); return err },
		func() error { return act(wire.Action{Action: "release", IDs: []string{quarantined}}) },
		func() error {
			return act(wire.Action{Action: "remove", Filter: &wire.Filter{Account: "jansen", Subject: "lost"}})
		},
	}
	fx.quarantineSpam("jansen", "spam", "info@jansen.example") // remains after the release
	store.Stop()
	for _, call := range calls {
		wantKind(t, call(), mail.Unavailable, wire.ObjectStoreFailure+": "+remotetest.ErrDown.Error())
	}
	_, err := customer.MailSource(fx.ctx(), place)
	if wantKind(t, err, mail.Unavailable, wire.ObjectStoreFailure); strings.Contains(err.Error(), remotetest.ErrDown.Error()) {
		t.Errorf("the customer sees %q", err)
	}
	list, err := customer.ListMail(fx.ctx(), "jansen", 1, wire.MailQuery{})
	if err != nil || len(list.Letters) != 1 || !list.Letters[0].Unavailable || list.Letters[0].Damaged {
		t.Errorf("%+v, %v", list, err)
	}
	store.Intercept(nil)
	for _, call := range calls {
		noError(t, call())
	}
}

func TestWebmailSearchPrefetchesRemoteMail(t *testing.T) {
	store := &remotetest.Store{}
	fx, _, _ := newRemoteFixture(t, store)
	for range 150 {
		fx.enqueueBody("mailbox/jansen", "Subject: x\r\n\r\nhay\r\n")
	}
	store.Upload(t, remotetest.Direct(fx.apply), fx.Spool())
	found, pages := 0, 0
	for q := (wire.MailQuery{Words: "needle"}); pages == 0 || q.Before != 0; pages++ {
		page, err := fx.admin.ListMail(fx.ctx(), "jansen", 1, q)
		noError(t, err)
		found, q.Before = found+len(page.Letters), page.Next
	}
	if all, unannounced := store.Reads(); found != 1 || all != 151 || unannounced > pages {
		t.Errorf("found %d; %d of %d reads were not prefetched", found, unannounced, all)
	}
}
