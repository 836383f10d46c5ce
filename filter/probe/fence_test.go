package probe

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// customerRoutes is a Directory in which the customer has set the route.
type customerRoutes struct{ Directory }

func (customerRoutes) Account(login mail.Login) (*directory.Account, error) {
	return &directory.Account{Login: login, Route: directory.Route{Host: "192.0.2.10"}, CustomerRoute: true}, nil
}

func TestACalloutOnACustomersRouteIsFencedDespiteAnOpenConnection(t *testing.T) {
	visitOf(t, &played{rcpt: knows(unknownUser, "anna", "bert")}, func(w *story) {
		w.deps.Fences = func(context.Context, mail.Login) (*smtpclient.RouteGuard, error) {
			return &smtpclient.RouteGuard{Cluster: []netip.Addr{netip.MustParseAddr("192.0.2.10")}}, nil
		}
		w.ask("anna", Exists)
		w.deps.Directory = customerRoutes{w.o}
		if f := w.ask("bert", Silent); !strings.Contains(f.Reply.Text, "cannot point to an internal address") || w.p.calls() != 1 {
			w.t.Errorf("%d connections, and the reason is %q", w.p.calls(), f.Reply.Text)
		}
	})
}
