package api

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/sending"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// pricedRelay is a relay with prices for the paid plan.
type pricedRelay struct{ sending.NopRelay }

func (pricedRelay) Prices() relay.Prices {
	return relay.Prices{Paid: relay.Price{Monthly: 10_00, Included: 1e9, PerGB: 10_00}, Currency: "EUR"}
}

// setDate sets the fixture's clock to noon UTC on the given day.
func (fx *fixture) setDate(day string) {
	fx.t.Helper()
	at, err := time.Parse(time.DateOnly, day)
	if err != nil {
		fx.t.Fatal(err)
	}
	fx.clockOffset = time.Until(at.Add(12 * time.Hour))
}

// chargeOutbound records an outbound message that an account sends from a domain.
func (fx *fixture) chargeOutbound(login mail.Login, domain mail.Domain, size int64) {
	fx.t.Helper()
	fx.must(nil, fx.apply(func(txn *spool.Txn) error {
		s := relay.Submission{Client: relay.Client{Login: login}, AccountDomain: domain, Recipients: 1}
		_, err := s.Charge(txn.Tx, txn.Now, size)
		return err
	}))
}

func (fx *fixture) setPlan(login, plan string) {
	fx.t.Helper()
	fx.must(fx.admin.SetAccount(fx.ctx(), mail.Login(login), wire.AccountPatch{Plan: &plan}))
}

// bills formats the usage report for a filter, with one line per account and month.
func (fx *fixture) bills(f wire.UsageFilter) (string, error) {
	var lines []string
	for u, err := range fx.admin.Usage(fx.ctx(), f) {
		if err != nil {
			return "", err
		}
		line := fmt.Sprintf("%s %s %s %d.%02d %s, %d out", u.Account, u.Month, u.Plan, u.PriceCents/100, u.PriceCents%100, u.Currency, u.BytesOut)
		for _, d := range u.Domains {
			line += fmt.Sprintf(", %q %d/%d", d.Domain, d.MessagesIn, d.MessagesOut)
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n"), nil
}

// November is billed in December, after accounts and plans have changed.
func TestBillsAreForTheMonthThatIsOver(t *testing.T) {
	fx := newFixture(t)
	fx.setDeps(func(d *Deps) { d.Relay = pricedRelay{} })
	fx.setDate("2026-10-20")
	for _, login := range []string{"devries", "jansen", "pietersen", "quiet", "silent", "zwart"} {
		fx.addAccount(login)
	}
	fx.setPlan("jansen", "paid")
	fx.setPlan("pietersen", "paid")
	fx.setPlan("silent", "paid")
	fx.setDate("2026-11-10")
	fx.chargeOutbound("jansen", "jansen.example", 1_000_000_000)
	fx.chargeOutbound("jansen", "jansen-shop.example", 250_000_000)
	fx.chargeOutbound("jansen", "", 250_000_000)
	fx.chargeOutbound("devries", "devries.example", 900_000_000)
	fx.chargeOutbound("pietersen", "pietersen.example", 5000)
	noError(t, fx.apply(func(txn *spool.Txn) error { return relay.CountInbound(txn.Tx, txn.Now, "zwart", "zwart.example", 700) }))
	fx.setDate("2026-12-02")
	fx.chargeOutbound("jansen", "jansen.example", 77)
	fx.setPlan("jansen", "free")
	fx.setPlan("quiet", "paid")
	fx.addAccount("new")
	fx.setPlan("new", "paid")
	noError(t, fx.admin.RemoveDomain(fx.ctx(), "pietersen.example"))
	noError(t, fx.apply(func(txn *spool.Txn) error {
		return directory.RemoveAccount{Login: "pietersen", By: "op"}.Apply(txn.Tx, txn.Now)
	}))

	november := `devries 2026-11 free 0.00 EUR, 900000000 out, "devries.example" 0/1
jansen 2026-11 paid 15.00 EUR, 1500000000 out, "" 0/1, "jansen-shop.example" 0/1, "jansen.example" 0/1
pietersen 2026-11 paid 10.00 EUR, 5000 out, "pietersen.example" 0/1
silent 2026-11 paid 10.00 EUR, 0 out
zwart 2026-11 free 0.00 EUR, 0 out, "zwart.example" 1/0`
	for _, c := range []struct {
		wire.UsageFilter
		want string
	}{
		{wire.UsageFilter{}, november},
		{wire.UsageFilter{From: "2026-11", To: "2026-11"}, november},
		{wire.UsageFilter{To: "2026-10"}, "jansen 2026-10 paid 10.00 EUR, 0 out\npietersen 2026-10 paid 10.00 EUR, 0 out\nsilent 2026-10 paid 10.00 EUR, 0 out"},
		{wire.UsageFilter{From: "2026-11", To: "2026-12", Account: "jansen"}, strings.Split(november, "\n")[1] + "\njansen 2026-12 free 0.00 EUR, 77 out, \"jansen.example\" 0/1"},
		{wire.UsageFilter{Account: "pietersen"}, strings.Split(november, "\n")[2]},
		{wire.UsageFilter{Account: "new"}, ""},
	} {
		if got, err := fx.bills(c.UsageFilter); got != c.want || err != nil {
			t.Errorf("of %+v it says\n%s\n%v; expected\n%s", c.UsageFilter, got, err, c.want)
		}
	}
	for text, f := range map[string]wire.UsageFilter{
		"2027-01 is in the future":              {To: "2027-01"},
		"specify 2024-12 or later":              {From: "2024-11"},
		"2026-12 is after 2026-11":              {From: "2026-12", To: "2026-11"},
		`invalid month "november"`:              {From: "november"},
		"there is no account jansens":           {Account: "jansens"},
		`invalid month "2026-13"; use the form`: {To: "2026-13"},
	} {
		if got, err := fx.bills(f); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%+v is answered with %v\n%s; expected %q", f, err, got, text)
		}
	}
}

// An account's usage for a month is a single line of JSON.
func TestUsageIsOneLineOfJSON(t *testing.T) {
	fx := newFixture(t)
	fx.setDate("2026-11-10")
	fx.addAccount("jansen")
	fx.chargeOutbound("jansen", "jansen.example", 100)
	fx.setDate("2026-12-02")
	_, text := fx.rawAdmin("GET", wire.Prefix+"/usage", "")
	var back wire.Usage
	want := `{"account":"jansen","month":"2026-11","plan":"free","price_cents":0,"messages_in":0,"bytes_in":0,"messages_out":1,"bytes_out":100,"domains":[{"domain":"jansen.example","messages_in":0,"bytes_in":0,"messages_out":1,"bytes_out":100}]}` + "\n"
	if err := json.Unmarshal([]byte(text), &back); err != nil || text != want {
		t.Errorf("it says %s, %v", text, err)
	}
}

func TestAMailboxIsBilledOnlyThroughItsOwner(t *testing.T) {
	fx := newFixture(t)
	fx.setDeps(func(d *Deps) { d.Relay = pricedRelay{} })
	fx.setDate("2026-10-20")
	fx.addAccount("jansen")
	fx.setPlan("jansen", "paid")
	fx.must(fx.admin.AddAccount(fx.ctx(), wire.Account{Login: "anna"}))
	fx.chargeOutbound("anna", "", 7)
	fx.setDate("2026-11-10")
	anna := directory.Account{Login: "anna", Owner: "jansen", Quota: 1 << 20, MailAddresses: []mail.Address{"anna@jansen.example"}}
	noError(t, fx.apply(func(txn *spool.Txn) error {
		_, err := directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: anna, IfVersion: directory.AnyVersion}}}.Apply(txn.Tx, txn.Now)
		return err
	}))
	fx.chargeOutbound("anna", "jansen.example", 100)
	fx.setDate("2026-12-02")
	const before = `anna 2026-10 free 0.00 EUR, 7 out, "" 0/1`
	for account, want := range map[string]string{
		"anna": before,
		"":     before + "\njansen 2026-10 paid 10.00 EUR, 0 out\n" + `jansen 2026-11 paid 10.00 EUR, 100 out, "jansen.example" 0/1`,
	} {
		if got, err := fx.bills(wire.UsageFilter{From: "2026-10", To: "2026-11", Account: account}); got != want || err != nil {
			t.Errorf("bills of %q: %v\n%s", account, err, got)
		}
	}
}
