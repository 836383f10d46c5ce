package probe

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// customerRoutes is a Directory in which the customer has set the route.
type customerRoutes struct{ Directory }

func (customerRoutes) Account(login mail.Login) (*directory.Account, error) {
	return &directory.Account{Login: login, Route: nexthop.Route{Host: "192.0.2.10"}, CustomerRoute: true}, nil
}

func TestCustomerRouteIsGuardedDespiteOpenConnection(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly(unknownUser, "anna", "bert")}, func(fx *fixture) {
		fx.deps.RouteGuards = func(context.Context, mail.Login) (*smtpclient.RouteGuard, error) {
			return &smtpclient.RouteGuard{Cluster: []netip.Addr{netip.MustParseAddr("192.0.2.10")}}, nil
		}
		fx.wantOutcome("anna", Exists)
		fx.deps.Directory = customerRoutes{fx.store}
		if res := fx.wantOutcome("bert", Unavailable); !strings.Contains(res.Reply.Text, "cannot point to an internal address") || fx.srv.connCount() != 1 {
			fx.t.Errorf("%d connections, and the reason is %q", fx.srv.connCount(), res.Reply.Text)
		}
	})
}
