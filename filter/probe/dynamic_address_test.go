package probe

import (
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// reassignedLines reports that no account is online, and that every address of jansen has been reassigned.
type reassignedLines struct{}

func (reassignedLines) SessionAddrs(mail.Login) ([]netip.Addr, bool, error) { return nil, false, nil }

func (reassignedLines) IsOccupied(mail.Login, netip.Addr) (bool, error) { return false, nil }

func (reassignedLines) HasLeft(mail.Login, netip.Addr) bool { return true }

func (reassignedLines) IsReassigned(login mail.Login, _ netip.Addr) (bool, error) {
	return login == "jansen", nil
}

// sessionRoutes is a Directory in which every account has the same session route.
type sessionRoutes struct{ *fakeStore }

func (sessionRoutes) Account(login mail.Login) (*directory.Account, error) {
	return &directory.Account{Login: login, Route: nexthop.Route{Host: "mail.example", Session: true, TLS: nexthop.TLSVerify}}, nil
}

func (sessionRoutes) DomainFor(name mail.Domain) (*directory.Domain, error) {
	return &directory.Domain{Name: name, Login: mail.Login(strings.TrimSuffix(string(name), ".example"))}, nil
}

func TestSessionRoutesOfTwoAccountsAreTwoServers(t *testing.T) {
	withFixture(t, &fakeServer{}, func(fx *fixture) {
		fx.deps.Directory, fx.deps.Lines = sessionRoutes{fx.store}, reassignedLines{}
		if res := fx.wantOutcome("anna", Unavailable); !strings.Contains(res.Reply.Text, "current session") {
			t.Error(res.Reply)
		}
		a, _, _ := fx.route("jansen", "jansen.example")
		if b, _, _ := fx.route("devries", "devries.example"); a == b {
			t.Error("the accounts share a connection")
		}
	})
}

func TestAConnectionIsNotReusedAtAReassignedAddress(t *testing.T) {
	withFixture(t, &fakeServer{}, func(fx *fixture) {
		fx.deps.Lines = reassignedLines{}
		sess := &session{verifier: fx.Verifier, server: &server{target: smtpclient.Target{Hosts: []string{"192.0.2.10"}, Port: 25, TrustsDNS: true}}}
		sess.setAccount("devries")
		if err := sess.connect(); err != nil {
			t.Fatal(err)
		}
		if sess.setAccount("devries"); sess.conn == nil {
			t.Error("the connection was closed for its own account")
		}
		if sess.setAccount("jansen"); sess.conn != nil || sess.connect() == nil {
			t.Error("another customer's server would be asked")
			sess.quit()
		}
	})
}
