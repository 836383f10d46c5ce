package directory

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// put writes an account unconditionally.
func (fx *fixture) put(a Account, by RouteSetter) error {
	return fx.update(func(tx kv.Tx) error {
		results, err := PutAccounts{Items: []PutAccount{{Account: a, IfVersion: AnyVersion}}, RouteBy: by}.Apply(tx, fx.now)
		if err != nil {
			return err
		}
		return results[0].Err()
	})
}

func TestRADIUSNamesDoNotTakeOverLogins(t *testing.T) {
	fx := newFixture(t)
	for _, step := range []struct {
		login mail.Login
		names []string
		want  string // in the error
	}{
		{"jansen", []string{`CORP\Jan Jansen `, "0201234567", "Müller@DSL.example", "jansen", "0201234567"}, ""},
		{"devries", []string{`corp\JAN JANSEN`}, "belongs to account jansen"},
		{"devries", []string{"0201234567@dsl.example"}, "matches account jansen"},
		{"0201234567", nil, "is a RADIUS name of account jansen"},
		{"bakker", nil, ""},
		{"devries", []string{"Bakker"}, "belongs to account bakker"},
		{"devries", []string{"bakker@old.example"}, "matches account bakker"},
		{"bakker", []string{"bakker@new.example"}, ""},
		{"devries", []string{"bakker@old.example"}, ""},
		{"bakker", nil, ""},
		{"devries", []string{"bakker@old.example", "kees"}, ""}, // a name that it has stays valid
		{"devries", []string{" "}, "empty"},
		{"devries", []string{"a\nb"}, "one line"},
		{"devries", []string{strings.Repeat("a", 254)}, "longer than"},
	} {
		if err := fx.put(Account{Login: step.login, RADIUSNames: step.names}, RouteUnstated); (err == nil) != (step.want == "") || err != nil && !strings.Contains(err.Error(), step.want) {
			t.Fatalf("%s %q: got %v, want %q", step.login, step.names, err, step.want)
		}
	}
	wantLogins := func(logins map[string]mail.Login) {
		t.Helper()
		for name, want := range logins {
			if got, found, err := fx.reader().LoginForRADIUSName(name); got != want || found != (want != "") || err != nil {
				t.Errorf("%q: got %q, %v; want %q", name, got, err, want)
			}
		}
	}
	wantLogins(map[string]mail.Login{`corp\jan JANSEN`: "jansen", "MÜLLER@dsl.example": "jansen", "bakker@old.example": "devries", "bakker@new.example": "", "\u212Aees": "", "": ""})
	if found, err := fx.reader().Search("müller@", "", 10); len(found) != 1 || err != nil {
		t.Errorf("the search found %v, %v", found, err)
	}
	err := fx.update(func(tx kv.Tx) error {
		return errors.Join(tx.Delete(radiusNameKey("kees")), tx.Set(radiusNameKey("stale"), []byte("jansen")), Salvage{Tx: tx}.Run())
	})
	if err != nil {
		t.Fatal(err)
	}
	wantLogins(map[string]mail.Login{"kees": "devries", "stale": ""})
	if err := fx.removeAccount("jansen"); err != nil {
		t.Fatal(err)
	}
	wantLogins(map[string]mail.Login{"0201234567": "", "kees": "devries"})
}

func TestAMoveReservesRADIUSNames(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("bakker")
	if taken, err := fx.reader().TakenNames(&Names{Login: "jansen", RADIUSNames: []string{"bakker"}}); len(taken) != 1 || err != nil {
		t.Errorf("taken: %q, %v", taken, err)
	}
	moving := Account{Login: "jansen", RADIUSNames: []string{"line1"}}
	if err := fx.update(func(tx kv.Tx) error { return ReserveNames(tx, new(accountNames(&moving))) }); err != nil {
		t.Fatal(err)
	}
	for _, a := range []Account{{Login: "line1"}, {Login: "bakker", RADIUSNames: []string{"line1"}}, {Login: "bakker", RADIUSNames: []string{"jansen"}}} {
		wantKind(t, fx.put(a, RouteUnstated), mail.Exists, "account jansen")
	}
	err := fx.update(func(tx kv.Tx) error { return ImportAccount(tx, moving, nil) })
	if login, _, _ := fx.reader().LoginForRADIUSName("line1"); login != "jansen" || err != nil {
		t.Errorf("after the move: %q, %v", login, err)
	}
}

func FuzzRADIUSNameList(f *testing.F) {
	for _, list := range []string{`a@b, CORP\c;"d e, f"`, `a b`, `"`, `"",`} {
		f.Add(list)
	}
	f.Fuzz(func(t *testing.T, list string) {
		names, err := ParseRADIUSNames(list)
		if err == nil {
			names, err = checkRADIUSNames(names)
		}
		if err != nil {
			return
		}
		again, err := ParseRADIUSNames(formatRADIUSNames(names))
		if err == nil {
			again, err = checkRADIUSNames(again)
		}
		if err != nil || !slices.Equal(again, names) {
			t.Errorf("%q became %q, %v", names, again, err)
		}
	})
}
