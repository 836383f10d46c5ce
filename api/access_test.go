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

// warder applies the commands about port 25, and connects to nobody.
type warder struct{ *town }

func (w warder) Reader() port25.Reader          { return port25.Reader{R: w.store} }
func (w warder) CheckTestable(netip.Addr) error { return nil }
func (w warder) FilterName() string             { return "mail-closed" }

func (w warder) Propose(_ context.Context, c port25.Command) (done port25.Result, err error) {
	err = w.apply(func(m *spool.Txn) (err error) {
		done, err = c.Apply(m.Tx, m.Now)
		return err
	})
	return done, err
}

func (w warder) Disconnect(context.Context, mail.Login, *directory.Session, string, string) (bool, error) {
	return true, nil
}

func (w *town) opens(login mail.Login, address string) {
	w.t.Helper()
	w.must(nil, w.admin.RequestAccess(w.ctx(), login, wire.PutAccessRequest{Address: address, Ground: "third-party", Why: "asked"}))
	w.must(nil, w.admin.DecideAccess(w.ctx(), login, wire.PutAccessDecision{Address: address, Decision: "grant", Reason: "well kept"}))
}

func TestFirewallsGetTheListInThreeFormsAndNoneThatIsInDoubt(t *testing.T) {
	w := newTown(t)
	export := func(query string) (int, string) { return w.rawAdmin("GET", wire.Prefix+"/access/export"+query, "") }
	if code, text := export(""); code != 409 || !strings.Contains(text, "empty") {
		t.Fatalf("an empty list is handed out: %d %s", code, text)
	}
	w.account("jansen", "192.0.2.10", "2001:db8::10")
	w.opens("jansen", "2001:db8::10")
	w.opens("jansen", "::ffff:192.0.2.10")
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
		run(t, w.admin.DecideAccess(w.ctx(), "jansen", wire.PutAccessDecision{Address: a, Decision: "withdraw", Reason: "he has left"}))
	}
	if code, _ := export(""); code != 409 {
		t.Errorf("a list that has become empty: %d", code)
	}
	run(t, w.admin.AcceptExport(w.ctx()))
	if code, text := export(""); code != 200 || text != "" {
		t.Errorf("after it was accepted: %d %q", code, text)
	}
}

func TestAComplaintIsInBothExplanationsAndItsTextIsNotForReaders(t *testing.T) {
	w := newTown(t)
	w.account("jansen", "192.0.2.10")
	c, err := w.admin.Complain(w.ctx(), "jansen", wire.PutAccessComplaint{Address: "192.0.2.10", Text: "Subject: pills\n" + strings.Repeat("é", port25.MaxComplaintBytes)})
	if err != nil || fmt.Sprint(c.Blocks) != "[port relay]" || !strings.HasSuffix(c.Notes[0].Text, "é\n(the rest is left out)\n") {
		t.Fatal(c.Blocks, err)
	}
	for path, want := range map[string]string{
		"/accounts/jansen/explain?dns=false&probe=false&locale=nl": "na een klacht",
		"/relay/explain?of=jansen&locale=en":                       "while an abuse case is open",
	} {
		if _, text := w.rawAdmin("GET", wire.Prefix+path, ""); !strings.Contains(text, "case 1 is open: abuse complaint about 192.0.2.10") || !strings.Contains(text, want) {
			t.Errorf("%s: %s", path, text)
		}
	}
	if _, text := w.rawAdmin("GET", wire.Prefix+"/accounts/jansen/explain?dns=false&probe=false", ""); strings.Contains(text, "open-relay") || !c.Cut() {
		t.Errorf("no test has found an open relay, and the complaint is cut: %s", text)
	}
	if _, err := w.admin.Complain(w.ctx(), "jansen", wire.PutAccessComplaint{Text: strings.Repeat("\x00\x01\xff picture", 99)}); err == nil {
		t.Error("what is no text is taken for a complaint")
	}
	run(t, w.tokens("looks read "+digest("looks")))
	if code, text := w.raw(w.tcp.URL, "GET", wire.Prefix+"/accounts/jansen/access/cases/1", "", "Authorization", "Bearer looks"); code != 200 || strings.Contains(text, "pills") {
		t.Errorf("who reads no mail gets %d %.200s", code, text)
	}
}
