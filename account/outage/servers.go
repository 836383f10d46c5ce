package outage

import (
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// Server is one of an account's routes.
type Server struct {
	RouteID uint64 // see directory.RouteID
	Route   nexthop.Route
}

// Servers returns the routes to which the mail of an account's domains and addresses is pushed. It may repeat a route.
func Servers(dir directory.Reader, a *directory.Account) (servers []Server, err error) {
	domains, err := dir.DomainsOf(a.Login)
	for i := range domains {
		d := &domains[i]
		if d.IsPushed() {
			servers = append(servers, Server{directory.RouteID(a, d, nil), directory.RouteOf(a, d)})
		}
		for j := range d.AddressRoutes {
			r := &d.AddressRoutes[j]
			servers = append(servers, Server{directory.RouteID(a, d, r), directory.RouteOf(a, d.Via(r))})
		}
	}
	return servers, err
}

// WouldWait reports whether a notice for queue q and destination d would wait during an outage of account a. That is so
// in the account's own queue, and in that of another account if it leads to one of the same servers.
func WouldWait(dir directory.Reader, a *directory.Account, q spool.QueueName, d directory.Destination) bool {
	if !q.IsAccount() {
		return false
	}
	if q.Login() == a.Login {
		return true
	}
	servers, _ := Servers(dir, a) // a damaged domain must not block the notice
	target := directory.RouteOf(d.Account, d.Domain.Via(d.Route))
	isSame := func(s Server) bool {
		return strings.EqualFold(s.Route.Host, target.Host) && s.Route.Port == target.Port
	}
	return slices.ContainsFunc(servers, isSame)
}
