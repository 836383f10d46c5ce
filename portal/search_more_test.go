package portal_test

import (
	"fmt"
	"html"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

func TestSearchLeadsToAllResults(t *testing.T) {
	tier.LongUnderRace(t)
	fx := startNode(t, map[string]string{"history.subjects": "true"})
	jansen := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	helpdesk := fx.newBrowser().logIn("daan", fx.addUser("daan", "helpdesk"))
	var ids []string
	for i := range 11 {
		if strings.Contains(helpdesk.get("/find?q=info@jansen.example").body, "Show all") {
			t.Errorf("%d results are reported as incomplete", i)
		}
		_, reply := fx.sendMail("info@jansen.example", tracedMessage)
		ids = append(ids, reply[strings.LastIndexByte(reply, ' ')+1:])
		fx.must(fx.admin.AddAccount(t.Context(), wire.Account{Login: mail.Login(fmt.Sprintf("shop%02d", i))}))
	}
	follow := func(query string) *browser {
		return helpdesk.get(html.UnescapeString(helpdesk.get("/find?q="+query).extract(`are shown. <a href="`, `"`)))
	}
	for _, query := range []string{"info@jansen.example", "anna@world.example", "world.example", "127.0.0.1", "abc123@world.example"} {
		if page := follow(query).body; !strings.Contains(page, ids[0]) || !strings.Contains(page, `value="all" selected`) {
			t.Errorf("%s does not lead to the entire history: %s", query, page)
		}
	}
	follow("shop").wantPage("/customers", "shop00", "shop10")

	jansen.get("/my/history?format=csv").wantPage("/my/history", append(ids, "Café")...)
	if file := helpdesk.get("/history?format=csv").wantPage("/history", ids...).body; strings.Contains(file, "menu") {
		t.Errorf("the help desk exported subjects: %s", file)
	}
}

func TestHistoryShowsMailInJunkUntilItIsMoved(t *testing.T) {
	tier.LongUnderRace(t)
	fx, b := startNodeWithMail(t)
	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Filtered: new(true),
		Filter: wire.Filters{"greylist": "off", "spam": "tag", "certain-spam": "tag", "junk": "on"}}))
	fx.sendMail("jansen@provider.example", spamMessage)
	b.get("/my/history").wantPage("/my/history", "In Junk")
	b.get("/my/mail") // creates the folders
	b.get("/my/history").wantPage("/my/history", "In Junk")
	b.post("/my/mail/6", "do", "not_junk", "uid", "1")
	if strings.Contains(b.get("/my/history").body, "In Junk") {
		t.Error("the message is still reported in Junk")
	}
}
