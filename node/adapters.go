package node

import (
	"context"
	"net/netip"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/api/diagnose"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery/notice"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// stateAdapter adapts cluster.Node to the interfaces of the API and other services.
type stateAdapter struct{ *cluster.Node }

// Settings returns the cluster's current spool settings and account limits.
func (a stateAdapter) Settings() (spool.Settings, directory.Limits) {
	s := a.Node.Settings()
	return s.Spool, s.Limits
}

// noticeRouter returns the router for generated mail. It may be called before n.forward is set.
func (n *Node) noticeRouter() notice.Router {
	return notice.Router{Directory: n.cluster.Directory(), Users: n.cluster.Users(),
		Resolve: func(a mail.Address) (recipient.Result, error) { return n.forward.Resolve(a) }}
}

// noticeBase returns the dependencies that all notices share. It may be called before any component is built.
func (n *Node) noticeBase() notice.Base {
	return notice.Base{Hostname: n.hostname, Now: n.cluster.Now, Router: n.noticeRouter(), Operator: n.operatorAddress, Log: n.log,
		PortalURL: func() string { return *n.portalURL.Load() },
		IsLeader:  n.isLeader}
}

func (n *Node) composer() notice.Composer { return notice.Composer{Base: n.noticeBase()} }

// operatorAddress returns the setting smtpd.postmaster, or "" if it is not set.
func (n *Node) operatorAddress() mail.Address {
	to, _ := n.operator.Load().(string)
	return mail.Address(to)
}

func (a stateAdapter) commitAbuseNotice(ctx context.Context, rep *relay.Reputation, msg spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return a.Node.SendAbuseNotice(ctx, machine.SendAbuseNotice{Client: rep.Client, Since: rep.Since, Notice: msg}, body)
}

// isRelayClient reports whether an address is that of a customer's sending server, or in a relay network.
func (a stateAdapter) isRelayClient(addr netip.Addr) bool {
	_, found, _ := a.Node.Relay().ExclusiveClientAt(addr)
	return found
}

// defersWhenFull reports whether an account defers mail when it is full. An unreadable account follows the default.
func (a stateAdapter) defersWhenFull(login mail.Login) bool {
	acct, _ := a.Node.Directory().Account(login)
	if acct == nil {
		return a.limits().DeferWhenFull
	}
	return a.limits().DefersWhenFull(acct)
}

// accountQuota returns an account's quota in bytes, or 0 if it has none or cannot be read.
func (a stateAdapter) accountQuota(login mail.Login) int64 {
	acct, err := a.Node.Directory().Account(login)
	if err != nil || acct == nil || acct.Removed != 0 {
		return 0
	}
	return a.Node.Settings().Limits.QuotaOf(acct)
}

// userAddress returns the address of a user mailbox, or "" for any other login.
func (a stateAdapter) userAddress(login mail.Login) mail.Address {
	if acct, _ := a.Node.Directory().Account(login); acct != nil {
		return acct.PrimaryAddress()
	}
	return ""
}

func (a stateAdapter) commitQuotaWarning(ctx context.Context, t notice.Threshold, msg spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return a.Node.SendQuotaWarning(ctx, machine.SendQuotaWarning{Login: t.Login, Threshold: t.Percent, Notice: msg}, body)
}

func (a stateAdapter) limits() directory.Limits { return a.Node.Settings().Limits }

func (a stateAdapter) spoolSettings() spool.Settings { return a.Node.Settings().Spool }

// replicaAdapter reports to the API how up to date this node's state is.
type replicaAdapter struct{ *cluster.Node }

var _ endpoint.Replica = replicaAdapter{}

// AsOf implements endpoint.Replica.
func (a replicaAdapter) AsOf() wire.AsOf {
	f := a.Freshness()
	return wire.AsOf{Node: a.Identity().Node, Index: f.Index, Time: f.At.Std(), Age: f.Age}
}

func (n *Node) diskUsage() (diagnose.Disk, error) {
	usage, err := n.diskSpace.Usage()
	return diagnose.Disk(usage), err
}

// auditPasswordExport records an export of password hashes in the audit log. It is listed with the backups, which are
// the other way in which hashes leave the cluster.
func (n *Node) auditPasswordExport(ctx context.Context, by string) error {
	return command.Do(ctx, n.cluster, machine.AuditBackup{By: by, Action: "password export", Description: "account export with password hashes"})
}
