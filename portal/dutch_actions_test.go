package portal_test

import (
	"net/http"
	"regexp"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
	"bsmtpd/test/tier"
)

var (
	markup = regexp.MustCompile(`(?s)<svg.*?</svg>|<[^>]*>`)
	// englishWord matches common English words that are not Dutch too.
	englishWord = regexp.MustCompile(`(?i)\s(the|and|for|with|not|new|its|that|because|cannot|this|from|mail for|refused|failed|invalid|must)[\s:,.]`)
)

func TestDutchPagesShowNoEnglishAfterAnAction(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	const list, anna, bob = "/my/mailboxes", "/my/mailboxes/anna_jansen.example", "/my/mailboxes/bob_jansen.example"
	inDutch := func(b *browser) *browser {
		b.jar.SetCookies(b.url, []*http.Cookie{{Name: web.LangCookie, Value: web.Dutch, Path: "/"}})
		return b
	}
	check := func(b *browser, want ...string) {
		t.Helper()
		b.wantPage(b.url.Path, want...)
		if text := markup.ReplaceAllString(b.body, " "); englishWord.MatchString(text) {
			t.Errorf("%s has the English word %q:\n%s", b.url, englishWord.FindString(text), text)
		}
	}
	owner := inDutch(fx.newBrowser().logIn("jansen", fx.addCustomer("jansen")))
	check(owner.post(list, "name", "anna", "domain", "jansen.example", "aliases", "office"), "niet meer afgeleverd bij de server van jansen.example")
	check(owner.post(list, "name", "anna", "domain", "jansen.example"))
	check(owner.post(list, "name", "bob", "domain", "jansen.example"))
	check(owner.post("/my/groups", "name", "all", "domain", "jansen.example", "members", "office"))
	check(owner.post(anna, "locale", "nl", "contact", "anna@home.example"), "slaat office@jansen.example nu over", "wordt afgeleverd bij de server")
	check(owner.post(bob, "locale", "nl", "aliases", "office", "send-as", "x@else.example"), "op de pagina Groepen", "heeft geen effect")

	own := wire.PutForward{To: []mail.Address{"desk@jansen.example"}, Kind: wire.ForwardUser, Keep: true}
	fx.must(nil, fx.admin.PutForward(t.Context(), "anna@jansen.example", own))
	check(owner.post(anna+"/password", "secret", "a long password"), "verandert niets aan het doorsturen", "bewaart een kopie", "anna@home.example")
	user := inDutch(fx.newBrowser().logIn("anna@jansen.example", "a long password"))
	check(user.post("/me/password", "old", "a long password", "new", "another long password", "again", "another long password"), "verandert niets")

	fx.sendMail("bob@jansen.example", "Subject: hallo\r\n\r\nhallo")
	check(owner.post(bob, "quota", "50B", "locale", "nl", "do", "anyway"), "is nu vol")
	check(owner.post(anna+"/remove"), "is gestopt")
	check(owner.post(anna + "/recover"))

	partner := inDutch(fx.newBrowser().logIn("acme", fx.addUser("acme", "partner")))
	fx.must(nil, fx.admin.SetPartner(t.Context(), "jansen", "acme"))
	check(partner.post("/as/jansen/mailboxes", "name", "cas", "domain", "jansen.example"), "een wachtwoord instelt")

	check(owner.get("/my/history?message_id=%3C%3E"))
	check(owner.post("/my/route", "route", "mail.jansen.invalid"), "kon niet worden opgezocht in DNS: ")
}
