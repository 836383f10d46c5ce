package upgrade

import (
	"fmt"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// visits is a client of somebody at a node; without a token he has not logged in yet.
func (s *server) visits(token string) *client.Client {
	s.T.Helper()
	c, err := client.URL(host.System().Net, "http://"+s.Addr("api.address"), token)
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(c.Close)
	return c
}

// People log in once all nodes know how. From then on it does not matter where: a log-in outlives the
// node that it was made at, and one that is ended is over everywhere.
func TestPeopleLogInWhenAllNodesKnowHow(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	program(t, pageless)
	f := newFleet(t, 3, pageless)
	if _, err := f[0].API.AddAccount(t.Context(), wire.Account{Login: "jansen", Route: "127.0.0.1:1"}); err != nil {
		t.Fatal(err)
	}
	secret, err := f[0].API.SetPassword(t.Context(), "jansen", "", wire.SetPassword{})
	if err != nil {
		t.Fatal(err)
	}
	jansen := wire.LogIn{Name: "jansen", Password: secret.Secret}

	f.upgrade(t, f[0], this)
	_, err = f[0].API.PutPerson(t.Context(), "marloes", wire.PutPerson{Role: "operator", Generate: true})
	if err == nil {
		t.Fatal("somebody was added whom two nodes do not know")
	}
	wantWords(t, err.Error(), "runs an older build that does not support this change")
	if _, err = f[0].visits("").LogIn(t.Context(), jansen); mail.KindOf(err) != mail.Unavailable {
		t.Fatal("it is no matter of waiting:", err)
	}
	wantWords(t, err.Error(), "login is unavailable while a cluster node runs an older version; upgrade that node first")

	f.upgrade(t, f[1], this)
	f.upgrade(t, f[2], this)
	var marloes wire.NewPassword
	harness.Retry(t, "marloes may log in", func() (err error) {
		marloes, err = f[2].API.PutPerson(t.Context(), "marloes", wire.PutPerson{Role: "operator", Generate: true})
		return err
	})
	in := map[string]wire.LoggedIn{}
	for name, with := range map[string]wire.LogIn{"marloes": {Name: "marloes", Password: marloes.Secret}, "jansen": jansen} {
		if in[name], err = f[0].visits("").LogIn(t.Context(), with); err != nil {
			t.Fatal(name, err)
		}
	}
	known := func(s *server, name string) error {
		me, err := s.visits(in[name].Token).Me(t.Context())
		if err == nil && me.Name == "" {
			err = fmt.Errorf("%+v", me)
		}
		return err
	}
	f[0].Kill()
	for _, s := range f[1:] {
		for name := range in {
			harness.Retry(t, s.Name()+" knows "+name, func() error { return known(s, name) })
		}
	}
	if err := f[1].visits(in["jansen"].Token).LogOut(t.Context()); err != nil {
		t.Fatal(err)
	}
	f[0].Start()
	f.settled(t)
	for _, s := range f {
		if err := known(s, "jansen"); mail.KindOf(err) != mail.Denied {
			t.Errorf("%s lets jansen in, who has left: %v", s.Name(), err)
		}
		if err := known(s, "marloes"); err != nil {
			t.Errorf("%s has forgotten marloes: %v", s.Name(), err)
		}
	}
}
