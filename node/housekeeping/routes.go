package housekeeping

import (
	"context"
	"errors"
	"slices"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/cluster"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// RouteMarker marks the routes that customers set before the state recorded who set a route.
type RouteMarker struct {
	Cluster *cluster.Node
	Node    string // the name of this node, for the audit log

	done bool // a pass has found nothing to mark; the next process checks again
}

// Mark is a housekeeping task. A write that conflicts with another change is repeated in the next pass.
func (m *RouteMarker) Mark(ctx context.Context) error {
	if m.done {
		return nil
	}
	m.done = true
	return errors.Join(m.markAs(ctx, directory.RouteByPartner), m.markAs(ctx, directory.RouteByCustomer))
}

// markAs marks the routes of one kind of setter. It clears done if another pass is needed.
func (m *RouteMarker) markAs(ctx context.Context, setter directory.RouteSetter) error {
	cl := m.Cluster
	accounts, domains, err := cl.Directory().UnmarkedRoutes(func(author string) bool { return m.setterOf(author) == setter })
	if err != nil {
		m.done = m.done && mail.KindOf(err) == mail.Broken // reading a damaged audit log again would not help
		return err
	}
	m.done = m.done && len(accounts)+len(domains) == 0
	author := "node " + m.Node
	for items := range slices.Chunk(accounts, directory.MaxBatch) {
		_, perr := command.Propose(ctx, cl, directory.PutAccounts{Items: items, By: author, RouteBy: setter})
		err = errors.Join(err, perr)
	}
	for items := range slices.Chunk(domains, directory.MaxBatch) {
		_, perr := command.Propose(ctx, cl, directory.PutDomains{Items: items, By: author, RouteBy: setter})
		err = errors.Join(err, perr)
	}
	return err
}

// setterOf returns whether an author in the audit log is a customer or a partner. The name of a token does not show that.
func (m *RouteMarker) setterOf(author string) directory.RouteSetter {
	principal := users.Principal(author)
	if name := principal.User(); name != "" {
		if p, err := m.Cluster.Users().User(name); err == nil && p != nil && p.Role == users.Partner {
			return directory.RouteByPartner
		}
	}
	if principal.Account() != "" {
		return directory.RouteByCustomer
	}
	return directory.RouteUnstated
}
