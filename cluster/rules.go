package cluster

import (
	"context"

	"bsmtpd/filter/rulebook"
)

// Commands about operators' rules.

// Rulebook reads them, as applied here.
func (n *store) Rulebook() rulebook.Reader { return rulebook.Reader{R: n.db} }

// RulesVersion changes when there may be other rules. A step back, which drops them, is a change of the members.
func (n *store) RulesVersion() uint64 { return n.DirectoryVersion() + n.RosterVersion() }

// AddRule makes one.
func (n *proposer) AddRule(ctx context.Context, c rulebook.Add) (rulebook.Rule, error) {
	return propose[rulebook.Rule](ctx, n, c, nil)
}

// ExtendRule gives one another end.
func (n *proposer) ExtendRule(ctx context.Context, c rulebook.Extend) (rulebook.Rule, error) {
	return propose[rulebook.Rule](ctx, n, c, nil)
}

// RemoveRule ends one.
func (n *proposer) RemoveRule(ctx context.Context, c rulebook.Remove) (rulebook.Rule, error) {
	return propose[rulebook.Rule](ctx, n, c, nil)
}
