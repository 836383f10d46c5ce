package api

import (
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (fx *fixture) hashOf(name string) string {
	fx.t.Helper()
	c, err := relay.ParseClient(name)
	if err != nil {
		fx.t.Fatal(err)
	}
	s, err := fx.Credentials().Secret(c)
	if err != nil || s == nil {
		return ""
	}
	return string(s.Hash)
}

func TestPasswordsAreSetAndNotReturned(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	set := func(p wire.SetPassword) (string, error) {
		out, err := fx.admin.SetPassword(fx.ctx(), "jansen", "", p)
		return out.Secret, err
	}
	for _, c := range []struct {
		p    wire.SetPassword
		want string
	}{
		{wire.SetPassword{Password: "kort"}, "shorter than 8"},
		{wire.SetPassword{Password: strings.Repeat("x", 300)}, ""},
		{wire.SetPassword{Hash: "geheim"}, "not a recognized hash"},
		{wire.SetPassword{Hash: "$gy$j9T$abcdefgh$Zm09WF7lysPUrqsE0Tey/tspS2d7s9yxquACDuXSlr2"}, "yescrypt"},
		{wire.SetPassword{Password: "een goed wachtwoord", ATRN: true}, "always generated"},
	} {
		if _, err := set(c.p); mail.KindOf(err) != mail.Invalid || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v; want %q", c.p, err, c.want)
		}
	}
	if secret, err := set(wire.SetPassword{Password: "een goed wachtwoord"}); secret != "" || err != nil || fx.hashOf("jansen") == "" {
		t.Errorf("a chosen password came back as %q, %v", secret, err)
	}
	if secret, err := set(wire.SetPassword{Hash: "{PLAIN}oud wachtwoord"}); secret != "" || err != nil || strings.Contains(fx.hashOf("jansen"), "oud") {
		t.Errorf("a password in clear is kept so: %s, %v", fx.hashOf("jansen"), err)
	}
	if secret, err := set(wire.SetPassword{}); len(secret) < 20 || err != nil {
		t.Errorf("none was made up: %q, %v", secret, err)
	}
	if _, err := fx.admin.SetPassword(fx.ctx(), "jansen", "exchange", wire.SetPassword{Password: "een goed wachtwoord"}); mail.KindOf(err) != mail.Invalid {
		t.Errorf("a sending account accepted a user-chosen secret: %v", err)
	}
	if _, err := fx.admin.SetPassword(fx.ctx(), "nobody", "", wire.SetPassword{}); mail.KindOf(err) != mail.NotFound {
		t.Errorf("for an account that is not there: %v", err)
	}
}

func TestPasswordFilesOfOtherSystems(t *testing.T) {
	const hash = "$1$saltsalt$qjXMvbEw8oaL.CzflDtaK/"
	for _, c := range []struct{ name, file, errors string }{
		{"shadow", "root:*:19000:0:99999:7:::\njansen:" + hash + ":19000:0:99999:7:::\n", ""},
		{"htpasswd", "# made by hand\r\n\r\njansen:" + hash + "\r\n", ""},
		{"a table", "Login;Naam;Hash\njansen;Jan;" + hash + "\n", `f:1: column "naam" is ignored`},
		{"a table for Excel", "sep=;\nuser;password\njansen;" + hash + "\n", ""},
		{"some wrong lines", "jansen:" + hash + "\nnobody:" + hash + "\njansen\njan sen:" + hash + "\npiet:geheim\n",
			`f:2: nobody: there is no account nobody|f:3: missing colon between login and hash|f:4: jan sen: login "jan sen" contains|f:5: not a recognized hash`},
	} {
		t.Run(c.name, func(t *testing.T) {
			fx := newFixture(t)
			fx.addAccount("jansen")
			var errs []string
			p, err := fx.admin.ImportPasswords(fx.ctx(), strings.NewReader(c.file), "f", false, func(p wire.Progress) { errs = append(errs, p.Errors...) })
			if err != nil || p.Created != 1 || fx.hashOf("jansen") != hash {
				t.Errorf("%+v, %v; jansen has %q", p, err, fx.hashOf("jansen"))
			}
			want := strings.Split(c.errors, "|")
			if c.errors == "" {
				want = nil
			}
			if len(errs) != len(want) {
				t.Fatalf("errors %q, want %q", errs, want)
			}
			for i := range want {
				if !strings.HasPrefix(errs[i], want[i]) {
					t.Errorf("error %q, want %q", errs[i], want[i])
				}
			}
		})
	}
	fx := newFixture(t)
	if _, err := fx.admin.ImportPasswords(fx.ctx(), strings.NewReader("jansen\ndevries\n"), "f", false, func(wire.Progress) {}); err == nil || !strings.Contains(err.Error(), "LOGIN:HASH") {
		t.Errorf("a list of names: %v", err)
	}
}

func TestAnImportedPasswordOpensOnlyItsOwnMail(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUserMailbox(fx.admin, wire.AddUserMailbox{Address: annaAddress, Aliases: []mail.Address{"trainee@jansen.example"}})
	fx.checkImport((*client.Client).ImportAccounts, "login,aliases,domains\npushed,helper,pushed.example\nall,,all.example(catch-all)\n"+
		"one,,one.example(mailbox:jan)\ntwo,,two.example(mailbox:jan:eva)\nc123,kees,\nc456,els ria,\n", false, "6 6 0 0")
	for name, isImported := range map[string]bool{
		annaAddress: true, "pushed@provider.example": true, "Jan@one.example": true, "kees@provider.example": true,
		"trainee@jansen.example": false, "bob@jansen.example": false, "jan@pushed.example": false, "helper@provider.example": false,
		"jan@all.example": false, "eva@one.example": false, "jan@two.example": false, "els@provider.example": false,
	} {
		p, err := fx.admin.ImportPasswords(fx.ctx(), strings.NewReader(name+":{PLAIN}secret\n"), "f", true, nil)
		if err != nil || (p.Done == 1) != isImported {
			t.Errorf("%s: got %+v, %v; want imported: %v", name, p, err, isImported)
		}
	}
}
