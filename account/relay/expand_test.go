package relay

import (
	"slices"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// putUser gives the account jansen a user mailbox with the given addresses.
func (f *fixture) putUser(login mail.Login, addresses ...mail.Address) {
	a := directory.Account{Login: login, Owner: "jansen", MailAddresses: addresses, Quota: 1 << 20}
	if err := f.put(directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}); err != nil {
		f.t.Fatal(err)
	}
}

func TestLoopsAndDamageGiveNobodyElseACopy(t *testing.T) {
	f := newFixture(t)
	f.putUser("anna", "anna@jansen.example")
	f.putUser("bert", "bert@jansen.example")
	f.storeForward("anna", "", "all@jansen.example")
	f.storeForward("jansen", "all@jansen.example", "team@jansen.example")
	f.storeForward("jansen", "team@jansen.example", "anna@jansen.example bert@jansen.example")
	f.storeForward("jansen", "news@jansen.example", "news+archive@jansen.example bert@jansen.example")
	f.storeForward("jansen", "a@jansen.example", "b@jansen.example")
	f.storeForward("jansen", "b@jansen.example", "a@jansen.example")
	for range 2 {
		for to, want := range map[mail.Address]string{
			"anna@jansen.example": "anna@jansen.example bert@jansen.example",
			"team@jansen.example": "anna@jansen.example bert@jansen.example",
			"news@jansen.example": "bert@jansen.example news+archive@jansen.example",
			"a@jansen.example":    "a@jansen.example",
		} {
			if got := f.expand(to); got != want {
				t.Errorf("%s goes to %q, want %q", to, got, want)
			}
		}
		if err := f.tx.Set(forwardKey("bert", ""), []byte("damaged")); err != nil {
			t.Fatal(err)
		}
	}
}

func TestDestinationsThatHaveLeft(t *testing.T) {
	f := newFixture(t)
	box := directory.Domain{Name: "box.example", Login: "jansen", Kind: directory.KindCatchAll}
	if err := f.put(directory.PutDomains{Items: []directory.PutDomain{{Domain: box}}}); err != nil {
		t.Fatal(err)
	}
	const team, anna, caught, pushed = "team@jansen.example", "anna@jansen.example", "old@box.example", "old@jansen.example"
	f.putUser("anna", anna, caught, pushed)
	f.putUser("anna", anna)
	later := f.now + 1
	for _, c := range []struct {
		forward Forward
		want    string
	}{
		{Forward{From: team, Group: true, To: []mail.Address{anna, "x@else.example", "x@piet.example"}}, anna},
		{Forward{From: team, Group: true, To: []mail.Address{"x@else.example"}}, ""},
		{Forward{From: team, Group: true, To: []mail.Address{pushed}, Added: later}, ""},
		{Forward{From: team, To: []mail.Address{pushed}}, pushed},
		{Forward{From: team, To: []mail.Address{caught}}, ""},
		{Forward{From: team, To: []mail.Address{caught}, Added: later}, caught},
		{Forward{From: team, To: []mail.Address{caught, anna}, Added: later}, anna},
		{Forward{From: team, To: []mail.Address{"gone@provider.example"}}, team},
		{Forward{From: caught, To: []mail.Address{anna}, KeepCopy: true}, anna},
		{Forward{From: caught, To: []mail.Address{anna}, KeepCopy: true, Added: later}, anna + " " + caught},
	} {
		if err := f.tx.Set(forwardKey("jansen", c.forward.From), kv.Encode(c.forward)); err != nil {
			t.Fatal(err)
		}
		if got := f.expand(c.forward.From); got != c.want {
			t.Errorf("%+v leads to %q, want %q", c.forward, got, c.want)
		}
	}
}

// The group's copy for a destination that a user's forward skips is no substitute for that user's own copy.
func TestSkippedDestinationReplacesNoCopy(t *testing.T) {
	const team, anna, bert, eva = "team@jansen.example", "anna@jansen.example", "bert@jansen.example", "eva@jansen.example"
	f := newFixture(t)
	f.putUser("anna", anna)
	f.putUser("bert", bert)
	f.putUser("eva", eva)
	f.storeForward("jansen", team, anna+" "+bert+" "+eva)
	formerAnna := &directory.FormerHolder{Login: "anna-old", Owner: "jansen", Address: anna, Until: f.now, VacantAt: f.now}
	for _, c := range []struct {
		forward Forward
		want    []mail.Address
	}{
		{Forward{To: []mail.Address{anna}}, nil},
		{Forward{To: []mail.Address{anna, bert}, KeepCopy: true}, []mail.Address{bert}},
	} {
		c.forward.Bindings = Bindings{anna: {Removed: formerAnna}}
		if err := f.tx.Set(forwardKey("eva", ""), kv.Encode(c.forward)); err != nil {
			t.Fatal(err)
		}
		d, err := f.dir().Lookup(team)
		if err != nil {
			t.Fatal(err)
		}
		x, err := Reader{f.tx}.Expand(f.dir(), team, d)
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(x.Targets, func(t Target) bool { return t.To == eva })
		if i < 0 || !slices.Equal(x.Targets[i].KeptFor, c.want) {
			t.Errorf("%+v leads to %+v, want a copy for eva that only %v can replace", c.forward, x.Targets, c.want)
		}
	}
}
