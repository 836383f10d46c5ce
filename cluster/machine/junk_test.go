package machine

import (
	"testing"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

func TestOnlyAccountsCreatedAtVersion23FileSpamInJunk(t *testing.T) {
	f := newDomainFixture(t, 22)
	f.run(accountCmd("old", 1000))
	f.protocol = 23
	f.run(accountCmd("old", 2000), accountCmd("newer", 1000))
	for _, value := range []string{policy.Off, ""} { // a reset returns to the account's default
		f.run(policy.Put{Scope: policy.Scope{Login: "newer"}, Set: policy.Settings{policy.KeyJunk: value}})
	}
	for _, c := range []struct {
		login    mail.Login
		provider string
		want     bool
	}{{"old", "", false}, {"old", policy.On, true}, {"newer", "", true}, {"newer", policy.Off, false}} {
		layers, err := policy.Reader{R: f.db}.Layers(policy.Scope{Login: c.login}, policy.Settings{policy.KeyJunk: c.provider})
		if got := policy.Resolve(layers...).Junk; got != c.want || layers[0] != nil || err != nil {
			t.Errorf("%+v: got %v with the settings %v, %v", c, got, layers, err)
		}
	}
}

func TestOnlyNewBackupMXDomainsVerifyWhenReachable(t *testing.T) {
	f := newDomainFixture(t, 23)
	check := func(backup bool, provider, want string) {
		t.Helper()
		c := assignDomain("a")
		c.Items[0].Domain.BackupMX = backup
		f.run(c)
		layers, err := policy.Reader{R: f.db}.Layers(policy.Scope{Login: "a", Domain: "a.example"}, policy.Settings{"recipients": provider})
		if got := policy.Resolve(layers...); got.Recipients != want || got.Spam != policy.Reject || err != nil {
			t.Errorf("settings %v, %v; want %s", layers, err, want)
		}
	}
	check(true, "", policy.WhenOnline)
	f.protocol = 24
	check(true, "", policy.WhenOnline)
	check(false, "", policy.WhenOnline)
	check(true, "", policy.WhenReachable)
	check(true, policy.Off, policy.Off)
	check(false, "", policy.WhenOnline)
	f.run(policy.Put{Scope: policy.Scope{Login: "a"}, Set: policy.Settings{"recipients": policy.Listed}})
	check(true, "", policy.Listed)
}
