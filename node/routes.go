package node

import (
	"context"
	"errors"
	"slices"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// routeFence implements smtpclient.Fences. It is a method because the API is built after its users.
func (n *Node) routeFence(ctx context.Context, login mail.Login) (*smtpclient.Fence, error) {
	return n.api.RouteFence(ctx, login)
}

// routeMarker marks the routes that customers set before the state recorded who set a route.
type routeMarker struct {
	node *Node
	done bool // a pass has found nothing to mark; the next process checks again
}

// mark is a housekeeping task. A write that conflicts with another change is repeated in the next pass.
func (m *routeMarker) mark(ctx context.Context) error {
	cl := m.node.cluster
	if level, err := cl.Speaks(); m.done || err != nil || level < directory.LevelOfRouteSetters {
		return err
	}
	accounts, domains, err := cl.Directory().UnmarkedRoutes(m.isCustomer)
	if mail.KindOf(err) == mail.Broken { // reading the audit log again would not help
		m.done = true
	}
	if err != nil {
		return err
	}
	m.done = len(accounts)+len(domains) == 0
	by := "node " + m.node.opts.Config.Node.Name
	for items := range slices.Chunk(accounts, directory.MaxBatch) {
		_, perr := cl.PutAccounts(ctx, directory.PutAccounts{Items: items, By: by, RouteBy: directory.RouteByCustomer})
		err = errors.Join(err, perr)
	}
	for items := range slices.Chunk(domains, directory.MaxBatch) {
		_, perr := cl.PutDomains(ctx, directory.PutDomains{Items: items, By: by, RouteBy: directory.RouteByCustomer})
		err = errors.Join(err, perr)
	}
	return err
}

// isCustomer reports whether an author in the audit log is a customer or a partner. The name of a token does not show that.
func (m *routeMarker) isCustomer(by string) bool {
	who := users.Who(by)
	if name := who.Person(); name != "" {
		p, err := m.node.cluster.People().Person(name)
		return err == nil && p != nil && p.Role == users.Partner
	}
	return who.Account() != ""
}
