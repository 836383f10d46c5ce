package api

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// fakePort25 applies port 25 commands to the fixture's store, without making any connections.
type fakePort25 struct{ *fixture }

func (p fakePort25) Reader() port25.Reader          { return port25.Reader{R: p.store} }
func (p fakePort25) CheckTestable(netip.Addr) error { return nil }
func (p fakePort25) FilterName() string             { return "mail-closed" }

func (p fakePort25) Propose(_ context.Context, c port25.Command) (done port25.Result, err error) {
	err = p.apply(func(txn *spool.Txn) (err error) {
		done, err = c.Apply(txn.Tx, txn.Now)
		return err
	})
	return done, err
}

func (p fakePort25) Disconnect(context.Context, mail.Login, *directory.Session, string, string) (bool, error) {
	return true, nil
}

func (fx *fixture) grantPort25(login mail.Login, address string) {
	fx.t.Helper()
	fx.must(nil, fx.admin.RequestPort25(fx.ctx(), login, wire.PutPort25Request{Address: address, Ground: "third-party", Why: "asked"}))
	fx.must(nil, fx.admin.DecidePort25(fx.ctx(), login, wire.PutPort25Decision{Address: address, Decision: "grant", Reason: "well kept"}))
}

func TestFirewallsGetTheListInThreeFormsAndNoneThatIsInDoubt(t *testing.T) {
	fx := newFixture(t)
	export := func(query string) (int, string) { return fx.rawAdmin("GET", wire.Prefix+"/access/export"+query, "") }
	if code, text := export(""); code != 409 || !strings.Contains(text, "empty") {
		t.Fatalf("an empty list is handed out: %d %s", code, text)
	}
	fx.addAccount("jansen", "192.0.2.10", "2001:db8::10")
	fx.grantPort25("jansen", "2001:db8::10")
	fx.grantPort25("jansen", "::ffff:192.0.2.10")
	for query, want := range map[string]string{
		"":                          "192.0.2.10\n2001:db8::10\n",
		"?format=json":              `"addresses":[{"address":"192.0.2.10","account":"jansen","ground":"third-party"},`,
		"?format=nft":               "flush set inet bsmtpd port25_v4\nadd element inet bsmtpd port25_v4 {\n\t192.0.2.10,\n}\n",
		"?format=nft&table=filter6": "add element inet filter6 port25_v6 {\n\t2001:db8::10,\n}\n",
	} {
		if code, text := export(query); code != 200 || !strings.Contains(text, want) {
			t.Errorf("%s: %d %s", query, code, text)
		}
	}
	if code, text := export("?format=nft&table=a%0Aflush%20ruleset"); code != 422 {
		t.Errorf("a table's name that is more than a name: %d %s", code, text)
	}
	for _, a := range []string{"192.0.2.10", "2001:db8::10"} {
		noError(t, fx.admin.DecidePort25(fx.ctx(), "jansen", wire.PutPort25Decision{Address: a, Decision: "withdraw", Reason: "he has left"}))
	}
	if code, _ := export(""); code != 409 {
		t.Errorf("a list that has become empty: %d", code)
	}
	noError(t, fx.admin.AcceptExport(fx.ctx()))
	if code, text := export(""); code != 200 || text != "" {
		t.Errorf("after it was accepted: %d %q", code, text)
	}
}

func TestAComplaintIsInBothExplanationsAndOnlyOperatorsReadIt(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	c, err := fx.admin.Complain(fx.ctx(), "jansen", wire.PutPort25Complaint{Address: "192.0.2.10", Text: "Subject: pills\n" + strings.Repeat("é", port25.MaxComplaintBytes)})
	if err != nil || fmt.Sprint(c.Blocks) != "[port relay]" || !strings.HasSuffix(c.Notes[0].Text, "é\n(the rest is left out)\n") {
		t.Fatal(c.Blocks, err)
	}
	for path, want := range map[string]string{
		"/accounts/jansen/explain?dns=false&probe=false&locale=nl": "na een klacht",
		"/relay/explain?of=jansen&locale=en":                       "while an abuse case is open",
	} {
		if _, text := fx.rawAdmin("GET", wire.Prefix+path, ""); !strings.Contains(text, "case 1 is open: abuse complaint about 192.0.2.10") || !strings.Contains(text, want) {
			t.Errorf("%s: %s", path, text)
		}
	}
	if _, text := fx.rawAdmin("GET", wire.Prefix+"/accounts/jansen/explain?dns=false&probe=false", ""); strings.Contains(text, "open-relay") || !c.IsTruncated() {
		t.Errorf("no test has found an open relay, and the complaint is cut: %s", text)
	}
	if _, err := fx.admin.Complain(fx.ctx(), "jansen", wire.PutPort25Complaint{Text: strings.Repeat("\x00\x01\xff picture", 99)}); err == nil {
		t.Error("what is no text is taken for a complaint")
	}
	for _, token := range []string{"looks read " + digest("looks"), "own admin " + digest("looks") + " jansen"} {
		noError(t, fx.setTokens(token))
		if code, text := fx.rawRequest(fx.tcp.URL, "GET", wire.Prefix+"/accounts/jansen/access/cases/1", "", "Authorization", "Bearer looks"); code != 200 || strings.Contains(text, "pills") {
			t.Errorf("%.10s gets %d %.200s", token, code, text)
		}
	}
}
