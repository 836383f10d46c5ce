package portal_test

import (
	"net/http"
	"testing"

	"bsmtpd/portal/web"
	"bsmtpd/test/remotetest"
	"bsmtpd/test/tier"
)

func TestWebmailExplainsAnUnavailableObjectStore(t *testing.T) {
	tier.LongUnderRace(t)
	fx, b := startNodeWithMail(t)
	new(remotetest.Store).Upload(t, fx.node.Cluster(), fx.node.Cluster().Spool()) // the node cannot reach this store
	const path = "/my/mail/1/1"
	if b.get(path).wantPage(path, "The storage that holds older messages is temporarily unavailable"); b.code != http.StatusServiceUnavailable {
		t.Errorf("status %d", b.code)
	}
	b.get("/my/mail").wantPage("/my/mail", "1 message, 1 unread", "The offer")
	b.get("/my/mail/1?q=dear").wantPage("/my/mail/1", "No mail has been lost")

	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, portalURL+path, nil)
	fx.must(r, err)
	r.AddCookie(&http.Cookie{Name: web.LangCookie, Value: web.Dutch})
	b.send(r).wantPage(path, "De opslag met oudere berichten is tijdelijk niet beschikbaar")
}
