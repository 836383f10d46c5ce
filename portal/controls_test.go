package portal_test

import (
	"fmt"
	"html"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const quarantinesSpam = "greylist=off,recipients=off,certain-spam=quarantine"

func TestSupportIsOfferedWhatItCanDo(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, map[string]string{"filter.defaults": quarantinesSpam})
	support := fx.newBrowser().logIn("sam", fx.addUser("sam", "support"))
	support.get("/customers").wantPage("/customers", "An operator can add them").wantNoSource("/new-customer")
	fx.addCustomer("jansen")
	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Filtered: new(true)}))
	fx.must(fx.admin.AddUserMailbox(t.Context(), "jansen", wire.AddUserMailbox{Address: "anna@jansen.example"}))

	_, reply := fx.sendMail("info@jansen.example", "Content-Disposition: attachment; filename=setup.exe\r\n\r\nMZ program\r\n")
	program := "/messages/" + reply[strings.LastIndex(reply, " ")+1:]
	support.get(program).wantPage(program, "Needs an operator").wantNoSource("Release")

	spam := fx.acceptMail("anna@jansen.example", harness.GTUBE)
	support.get("/messages/"+spam).wantPage("/messages/"+spam, "Release and allow sender")
	ref := support.extract(`value="quarantine/`, `"`)
	submit := support.get("/quarantine/act?do=allow&id=quarantine/" + ref).form("whom")
	submit("whom", "not a sender").wantPage("/quarantine/act", "Nothing was changed")
	submit("whom", "news@shop.example").wantPage("/quarantine", "1 message released", "news@shop.example is on the allowlist")
	support.get("/rules?account=jansen").wantPage("/rules", "news@shop.example")
}

func TestRemovalPageLinksToEachStep(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, map[string]string{"node.provider_domains": "provider.example", "filter.defaults": quarantinesSpam})
	fx.addCustomer("jansen")
	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Filtered: new(true)}))
	fx.must(fx.admin.AddUserMailbox(t.Context(), "jansen", wire.AddUserMailbox{Address: "anna@jansen.example"}))
	for _, to := range []string{"info@jansen.example", "anna@jansen.example", "jansen@provider.example"} {
		fx.acceptMail(to, "Hello")
	}
	fx.acceptMail("anna@jansen.example", harness.GTUBE)
	const path, button = "/customers/jansen/remove", `<div class="actions fixes"><a class="button" href="`
	staff := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	for range 10 {
		if !strings.Contains(staff.get(path).wantNoSource(`<code class="copy">`).body, button) {
			break
		}
		staff.get(html.UnescapeString(staff.extract(button, `"`)))
		if strings.HasSuffix(staff.url.Path, "/remove") {
			staff.post(staff.url.Path)
		} else {
			staff.form("reason")("reason", "leaving")
		}
	}
	staff.post(path).wantPage("/customers", "Customer jansen removed.")
}

func TestOwnerManagesManyUsersAndGroups(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	owner := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	for i := range 51 {
		fx.must(fx.admin.AddUserMailbox(t.Context(), "jansen", wire.AddUserMailbox{Address: mail.Address(fmt.Sprintf("u%02d@jansen.example", i))}))
	}
	owner.get("/my/mailboxes").wantPage("/my/mailboxes", "u49@").wantNoSource("u50@")
	owner.get("/my/mailboxes?page=2").wantPage("/my/mailboxes", "u50@").wantNoSource("u49@")
	owner.get("/my/trail").wantPage("/my/trail", "u50@jansen.example").wantNoSource("u50_jansen")

	submit := owner.get("/my/groups").form("members")
	submit("name", "sales", "members", "boss@else.example").wantPage("/my/groups", "only the provider can forward mail outside", "ask your provider")
	submit("members", "u01").wantPage("/my/groups", "sales@jansen.example")
	owner.get(linksPath).form("address")("address", "sales@jansen.example").wantPage(linksPath, "For a group or forward")
}
