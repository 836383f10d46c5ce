package forwarder

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

func schoolAddress(name string) mail.Address {
	if strings.Contains(name, "@") {
		return mail.Address(name + ".example")
	}
	return mail.Address(name + "@school.example")
}

func putSchoolUser(name, inactive string) directory.PutAccounts {
	a := directory.Account{Login: mail.Login(name), Owner: ref.Login, MailAddresses: []mail.Address{schoolAddress(name)}, Inactive: inactive}
	a.Quota = 100
	return directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}
}

func putForward(login mail.Login, from, to string) relay.PutForward {
	c := relay.PutForward{Login: login, From: schoolAddress(from), MaxForwards: 10}
	for name := range strings.FieldsSeq(to) {
		c.To = append(c.To, schoolAddress(name))
	}
	return c
}

// wantTargets waits for a probe, and checks where the mail for an address goes.
func (c *cluster) wantTargets(name, want string) {
	c.t.Helper()
	time.Sleep(scanInterval)
	synctest.Wait()
	dir := directory.Reader{R: c.db}
	d, _ := dir.Lookup(schoolAddress(name))
	x, err := relay.Reader{R: c.db}.Expand(dir, schoolAddress(name), d)
	if directory.IsMoving(err) && want == "deferred" {
		return
	}
	if err != nil {
		c.t.Fatalf("%s: %v", name, err)
	}
	if x == nil {
		x = &relay.Expansion{Targets: []relay.Target{{To: schoolAddress(name)}}}
	}
	var got []string
	for _, t := range x.Targets {
		got = append(got, strings.NewReplacer("@school", "", ".example", "").Replace(string(t.To)))
	}
	slices.Sort(got)
	if strings.Join(got, " ") != want {
		c.t.Errorf("mail for %s goes to %q, want %q", name, got, want)
	}
}

func TestSourceAppliesTheForwardsOfTheDestination(t *testing.T) {
	setup := []any{
		directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "school.example", Login: ref.Login}}}},
		putSchoolUser("anna", ""), putSchoolUser("bob", ""), putSchoolUser("carl", ""),
		putForward("anna", "anna", "anna@home"), putForward(ref.Login, "team", "bob"), putForward(ref.Login, "staff", "anna team carl"),
	}
	withFixture(t, func(t *testing.T, f *fixture) {
		src, dst := f.source, f.destination
		for _, c := range setup {
			dst.do(c)
		}
		src.wantTargets("staff", "anna@home bob carl")

		dst.do(putSchoolUser("anna", "left"))
		dst.do(putForward(ref.Login, "staff", "anna bob"))
		dst.do(putForward(ref.Login, "team", "carl"))
		src.wantTargets("staff", "bob")
		src.wantTargets("anna", "anna")
		src.wantTargets("team", "carl")

		dst.do(putSchoolUser("anna", ""))
		src.wantTargets("staff", "anna@home bob")
		dst.do(relay.RemoveForward{Login: "anna", From: schoolAddress("anna")})
		dst.do(putForward("bob", "bob", "bob@home"))
		src.wantTargets("staff", "anna bob@home")
		src.wantTargets("anna", "anna")
		dst.do(putForward("bob", "bob", "bob@work"))
		src.wantTargets("bob", "bob@work")

		// The source would pass a new user's mail to the customer's server.
		dst.do(putSchoolUser("dana", ""))
		dst.do(putForward(ref.Login, "staff", "anna dana"))
		dst.do(putForward("bob", "bob", "dana"))
		dst.do(relay.RemoveForward{Login: ref.Login, From: schoolAddress("team")})
		dst.do(putSchoolUser("team", ""))
		src.wantTargets("staff", "anna")
		src.wantTargets("bob", "deferred")
		src.wantTargets("team", "deferred")
	}, setup...)
}

func TestSourceHandlesAddressesThatWereAddedAfterTheMove(t *testing.T) {
	putDomain := func(name mail.Domain) directory.PutDomains {
		return directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: name, Login: ref.Login}}}}
	}
	putUserAt := func(name, address string) directory.PutAccounts {
		c := putSchoolUser(name, "")
		c.Items[0].Account.MailAddresses = []mail.Address{schoolAddress(address)}
		return c
	}
	team := putForward(ref.Login, "team", "bob")
	team.KeepCopy = true
	setup := []any{
		putDomain("school.example"), putSchoolUser("anna", ""), putSchoolUser("bob", ""),
		team, putForward(ref.Login, "staff", "anna team"), putForward(ref.Login, "office", "anna eve"),
	}
	withFixture(t, func(t *testing.T, f *fixture) {
		src, dst := f.source, f.destination
		for _, c := range setup {
			dst.do(c)
		}

		// A nested forward keeps its other recipients when its address gets a mailbox.
		dst.do(putSchoolUser("team", ""))
		src.wantTargets("staff", "anna bob")
		src.wantTargets("team", "deferred")

		// A member on the customer's server still gets the copy there, like direct mail.
		dst.do(putSchoolUser("eve", ""))
		src.wantTargets("office", "anna eve")

		// A renamed user stays a member.
		dst.do(putUserAt("bob", "robert"))
		dst.do(putForward(ref.Login, "staff", "anna robert"))
		dst.do(putForward(ref.Login, "bob", "robert"))
		src.wantTargets("staff", "anna robert")
		src.wantTargets("bob", "robert")
		dst.do(putForward("bob", "robert", "bob@home"))
		src.wantTargets("staff", "anna bob@home")

		// A group whose members are in a new domain is not empty.
		dst.do(putDomain("college.example"))
		dst.do(putUserAt("dana", "dana@college"))
		board := putForward(ref.Login, "board", "dana@college")
		board.Group = &relay.GroupOptions{}
		dst.do(board)
		src.wantTargets("board", "deferred")
	}, setup...)
}
