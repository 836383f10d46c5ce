// Package diagnose serves the API's diagnostics: node status (StatusHandler), the cluster overview
// (OverviewHandler), explanations of mail problems (ExplainHandler), setup advice (AdviceHandler), search
// (FindHandler), top senders and header analysis (SenderHandler), and route tests (RouteHandler).
package diagnose

import (
	"context"

	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	Spool() spool.Reader
	Folders() folders.Reader
	Policy() policy.Reader
	Directory() directory.Reader
	Quota() quota.Reader
	Relay() relay.Reader
	History() history.Reader
	Learned() learned.Reader
	Settings() (spool.Settings, directory.Limits)
	CommonProtocol() (int, error)
	Now() mail.Time // cluster time, for comparison with stored timestamps
}

// capacityOf returns a reader with the node's current limits and protocol version.
func capacityOf(n Node) capacity.Reader {
	_, limits := n.Settings()
	protocol, _ := n.CommonProtocol() // without it, the rules of the previous release apply
	return capacity.Reader{R: n.Quota().R, Limits: limits, Protocol: protocol}
}

// Enforcer is the part of lineaccess.Enforcer that this package uses.
type Enforcer interface {
	Reader() port25.Reader
}

// Cluster is the part of nodes.Cluster that this package uses.
type Cluster interface {
	State(ctx context.Context) (wire.Cluster, error)
}

// Mirror is the part of mirrors.Service that this package uses.
type Mirror interface {
	Catalog() catalog.Reader
	HasSecret(catalog.KeyID) bool
}

// Relay is the part of sending.Relay that this package uses.
type Relay interface {
	Plan(*directory.Account) relay.Plan // an account's sending limits
}

// RuleStore is the part of filtering.RuleStore that this package uses.
type RuleStore interface {
	Rulebook() rulebook.Reader
}

// Tracer is the part of nodes.Tracer that this package uses.
type Tracer interface {
	Transfers(ctx context.Context, node, queue string) []wire.MessageTransfer
}
