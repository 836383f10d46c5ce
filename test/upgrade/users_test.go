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

// password is the password of every account and mirror.
const password = "ferry-thermos-wellingtons-1953"

func (s *server) setPassword(t *testing.T, login mail.Login) {
	t.Helper()
	if _, err := s.API.SetPassword(t.Context(), login, "", wire.SetPassword{Password: password}); err != nil {
		t.Fatal(err)
	}
}

// apiClient returns an HTTP API client for the node. An empty token means that the user has not logged in.
func (s *server) apiClient(token string) *client.Client {
	s.T.Helper()
	c, err := client.URL(host.System().Net, "http://"+s.Addr("api.address"), token)
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(c.Close)
	return c
}

// Sessions are cluster-wide: a session survives the node that created it, and a logout applies on all nodes.
func TestSessionsAreClusterWide(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc := newTestCluster(t, 3, buildCurrent)
	tc.addCustomer(t, "127.0.0.1:1")
	jansen := wire.LogIn{Name: "jansen", Password: password}
	tc[1].setPassword(t, "jansen")
	marloes, err := tc[2].API.PutUser(t.Context(), "marloes", wire.PutUser{Role: "operator", Generate: true})
	if err != nil {
		t.Fatal(err)
	}
	sessions := map[string]wire.LoggedIn{}
	for name, creds := range map[string]wire.LogIn{"marloes": {Name: "marloes", Password: marloes.Secret}, "jansen": jansen} {
		if sessions[name], err = tc[0].apiClient("").LogIn(t.Context(), creds); err != nil {
			t.Fatal(name, err)
		}
	}
	checkSession := func(s *server, name string) error {
		me, err := s.apiClient(sessions[name].Token).Me(t.Context())
		if err == nil && me.Name == "" {
			err = fmt.Errorf("%+v", me)
		}
		return err
	}
	tc[0].Kill()
	for _, s := range tc[1:] {
		for name := range sessions {
			harness.Retry(t, s.Name()+" knows "+name, func() error { return checkSession(s, name) })
		}
	}
	if err := tc[1].apiClient(sessions["jansen"].Token).LogOut(t.Context()); err != nil {
		t.Fatal(err)
	}
	tc[0].Start()
	tc.waitHealthy(t)
	for _, s := range tc {
		if err := checkSession(s, "jansen"); mail.KindOf(err) != mail.Denied {
			t.Errorf("%s accepts the session of jansen after logout: %v", s.Name(), err)
		}
		if err := checkSession(s, "marloes"); err != nil {
			t.Errorf("%s has forgotten marloes: %v", s.Name(), err)
		}
	}
}
