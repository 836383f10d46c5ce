package relay

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// numbered formats the numbers below n as a list for addForward.
func numbered(n int, format string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format+" ", i)
	}
	return b.String()
}

// storeForward stores a forward without any checks.
func (f *fixture) storeForward(login mail.Login, from mail.Address, list string) {
	var fwd Forward
	for to := range strings.FieldsSeq(list) {
		fwd.To = append(fwd.To, mail.Address(to))
	}
	if err := f.tx.Set(forwardKey(login, from), kv.Encode(fwd)); err != nil {
		f.t.Fatal(err)
	}
}

func TestGroupsCannotGrowBeyondTheLimits(t *testing.T) {
	f := newFixture(t)
	f.maxForwards = 20
	f.storeForward("jansen", "old@jansen.example", numbered(505, "u%d@jansen.example"))
	for i := range 5 {
		f.storeForward("jansen", mail.Address(fmt.Sprintf("part%d@jansen.example", i)), numbered(10, fmt.Sprint(i, ".%d@else.example")))
	}
	for _, c := range []struct{ spec, refusal string }{
		{"all@jansen.example > staff@jansen.example " + numbered(499, "u%d@jansen.example") + numbered(10, "u%d@else.example"), ""},
		{"staff@jansen.example > Team+news@jansen.example u1@jansen.example", ""},
		{"team@jansen.example > a@jansen.example b@jansen.example", "all@jansen.example would have more than 500"},
		{"team@jansen.example > a@jansen.example u2@jansen.example", ""},
		{"u498@jansen.example > all@jansen.example", "forwarding loop"},
		{"news@jansen.example > news+archive@jansen.example", ""},
		{"info@piet.example > all@jansen.example", ""},
		{"info@piet.example > " + numbered(11, "u%d@jansen.example"), "outside account piet"},
		{"piet@provider.example > " + numbered(11, "u%d@piet.example"), "a mailbox cannot"},
		{"old@jansen.example > " + numbered(503, "u%d@jansen.example"), ""},
		{"old@jansen.example > " + numbered(504, "u%d@jansen.example"), "more than 500"},
		{"parents@jansen.example > " + numbered(6, "part%d@jansen.example"), ""},
		{"part5@jansen.example > x@else.example", "parents@jansen.example would have more than 50 members outside"},
	} {
		err := f.addForward(c.spec)
		if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%.70s: got %v, want %q", c.spec, err, c.refusal)
		}
	}
}

func TestMembersForwardCannotDisplaceOthers(t *testing.T) {
	f := newFixture(t)
	for login, count := range map[mail.Login]int{"anna": MaxExpansionTargets, "bert": 1} {
		a := directory.Account{Login: login, Owner: "jansen", MailAddresses: []mail.Address{mail.Address(login + "@jansen.example")}}
		a.Quota = 1 << 20
		if err := f.put(directory.PutAccounts{Items: []directory.PutAccount{{Account: a}}}); err != nil {
			t.Fatal(err)
		}
		f.storeForward(login, "", numbered(count, string(login)+"%d@else.example"))
	}
	const group = "all@jansen.example"
	if err := f.addForward(group + " > anna@jansen.example bert@jansen.example carl@jansen.example"); err != nil {
		t.Fatal(err)
	}
	d, _ := f.dir().Lookup(group)
	x, err := Reader{f.tx}.Expand(f.dir(), group, d)
	if err != nil {
		t.Fatal(err)
	}
	if !x.Includes("bert@jansen.example") || !x.Includes("carl@jansen.example") || x.Includes(group) {
		t.Errorf("the last targets are %v", x.Targets[len(x.Targets)-2:])
	}
	if len(x.Targets) > MaxExpansionTargets || len(x.Targets)+len(x.Skipped) != MaxExpansionTargets+3 {
		t.Errorf("%d targets; skipped %v", len(x.Targets), x.Skipped)
	}
}
