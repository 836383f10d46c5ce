package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"bsmtpd/api/diagnose"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/clusteradmin"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// This file reports the node's health to SMTP clients, load balancers and operators.

// admit returns an error if the node cannot accept mail now.
func (n *Node) admit() error {
	if n.testCopy {
		return errTestCopy
	}
	if n.cluster.IsRemoved() {
		return mail.Fail(mail.Unavailable, "this server is out of service")
	}
	if err := n.cluster.Failed(); err != nil {
		return mail.Fail(mail.Unavailable, "the mail store has failed")
	}
	if n.cluster.CatchUpProgress() != nil {
		return mail.Fail(mail.Unavailable, "this node is behind the others and accepts no mail until it has caught up")
	}
	if err := n.cluster.CheckIntake(); err != nil {
		return err
	}
	return n.diskSpace.Admit()
}

// NotReady returns the reasons why this node should not receive traffic, or nil if it is ready.
func (n *Node) NotReady() []string {
	if !n.ready.Load() {
		return []string{n.startupReason()}
	}
	var reasons []string
	if n.stopping.Load() {
		reasons = append(reasons, "shutting down")
	}
	if n.cluster.IsRemoved() {
		reasons = append(reasons, "this node was removed from its cluster; stop it")
	}
	if err := n.cluster.Failed(); err != nil {
		reasons = append(reasons, "the node must stop: "+err.Error())
	}
	if warning, active := n.cluster.RollbackWarning(); active {
		reasons = append(reasons, warning)
	}
	if reason := n.cluster.LeaderlessReason(); reason != "" {
		reasons = append(reasons, "no leader, so mail cannot be stored: "+reason)
	}
	if progress := n.catchUpText(); progress != "" {
		reasons = append(reasons, progress)
	} else if err := n.cluster.CheckLag(); err != nil {
		reasons = append(reasons, err.Error())
	}
	if err := n.diskSpace.Admit(); mail.KindOf(err) == mail.Unavailable {
		reasons = append(reasons, err.Error())
	}
	return reasons
}

// isDiskFull reports whether a full disk is among the reasons of NotReady.
func (n *Node) isDiskFull() bool {
	return n.ready.Load() && mail.KindOf(n.diskSpace.Admit()) == mail.Unavailable
}

// probeOrigin describes this node for the network checks of "account explain".
func (n *Node) probeOrigin() diagnose.ProbeOrigin {
	if len(n.cluster.PeerNames()) == 0 {
		return diagnose.ProbeOrigin{}
	}
	name := n.opts.Config.Node.Name
	return diagnose.ProbeOrigin{Node: name, Fault: n.cluster.DeliveryFault(name), FailedNode: n.failedNode}
}

// failedNode implements diagnose.ProbeOrigin.FailedNode.
func (n *Node) failedNode(ctx context.Context, q spool.QueueName) (node string, isDegraded bool) {
	if n.cluster.IsLeader() {
		node = n.delivery.FailedNode(q)
	} else if leader := n.cluster.Leader(); leader != "" {
		node = n.dispatcher.FailedNode(ctx, leader, q)
	}
	return node, n.cluster.DeliveryFault(node) != ""
}

// startupReason returns the reason that NotReady reports before startup completes and after shutdown.
func (n *Node) startupReason() string {
	if n.scheduler.Load() != nil { // otherwise the components may not exist yet
		var details []string
		if warning, active := n.cluster.RollbackWarning(); active {
			details = append(details, warning)
		} else if reason := n.cluster.LeaderlessReason(); reason != "" {
			details = append(details, "no leader yet: "+reason)
		}
		if progress := n.catchUpText(); progress != "" {
			details = append(details, progress)
		}
		if len(details) > 0 {
			return "starting; " + strings.Join(details, "; ")
		}
	}
	return "starting or stopping"
}

// catchUpText describes this node's catch-up, or returns "" if there is none.
func (n *Node) catchUpText() string {
	return clusteradmin.CatchUpToWire(n.cluster.CatchUpProgress()).String()
}

// warnings returns the problems that need an operator's attention but do not stop the node from serving.
func (n *Node) warnings() wire.Warnings {
	return append(n.cluster.Warnings(), n.componentWarnings()...)
}

// advertisedWarnings returns the warnings that are sent to other nodes, so that an operator sees them on any node.
func (n *Node) advertisedWarnings() wire.Warnings {
	if !n.ready.Load() { // the components may not exist yet
		return nil
	}
	return n.componentWarnings()
}

// componentWarnings returns the warnings of all components except the cluster.
func (n *Node) componentWarnings() (out wire.Warnings) {
	if n.testCopy {
		return n.testCopyWarnings()
	}
	if err := n.diskSpace.Admit(); mail.KindOf(err) == mail.LowSpace { // NotReady reports more severe conditions
		detail := wire.WarningDetail{Cause: wire.WarningLowSpace, Reason: err.Error()}
		out.AddDetailed(wire.TopicDisk, wire.LowSpaceWarning+detail.Reason, detail)
	}
	if n.configWatcher != nil {
		out.Add(wire.TopicConfig, n.configWatcher.Warnings()...)
	}
	out.Add(wire.TopicService, n.pickup.Warnings()...)
	out.Add(wire.TopicService, n.loginEvents.Warnings()...)
	out.Add(wire.TopicService, n.opts.Config.UnboundWarnings(n.ListenAddrs())...)
	if skew := n.cluster.ClockOffset().Round(time.Second); skew.Abs() > wire.MaxClockSkew {
		text := fmt.Sprintf("%s%s ahead of most other nodes (negative means behind); correct it; "+
			"the node uses cluster time until then", wire.ClockSkewWarning, skew)
		out.AddDetailed(wire.TopicClock, text, wire.WarningDetail{Cause: wire.WarningClockSkew})
	}
	if n.opts.LogError != nil {
		if err := n.opts.LogError(); err != nil {
			out.Add(wire.TopicLog, fmt.Sprintf("this node is dropping log messages (%v): free up space for the log, or restart the server if the log reader has exited", err))
		}
	}
	out = append(out, n.keySource.Warnings()...)
	if err := n.cluster.RekeyError(); err != nil {
		out.AddDetailed(wire.TopicEncryption, wire.ReencryptionWarning+err.Error(), wire.WarningDetail{Cause: wire.WarningReencryption})
	}
	out.Add(wire.TopicSandbox, n.sandboxWarnings()...)
	addCertWarnings(&out, n.smtpd.CertWarnings())
	addCertWarnings(&out, n.mailboxCertWarnings())
	out.Add(wire.TopicTLS, n.clientCerts.Warnings()...)
	addCertWarnings(&out, n.acme.Warnings())
	addCertWarnings(&out, n.api.CertificateWarnings())
	out.Add(wire.TopicExposure, config.ExposureWarnings(n.appliedConfig.Load(), n.ListenAddrs())...)
	out.AddDetailed(wire.TopicTLS, n.starttlsWarning(), wire.WarningDetail{Cause: wire.WarningNoSTARTTLS})
	out.Add(wire.TopicForwarding, n.srsMX.Warnings()...)
	out.Add(wire.TopicForwarding, n.forward.Warnings()...)
	out.Add(wire.TopicSourceIP, n.ipMonitor.Warnings()...)
	out.Add(wire.TopicCustomerDNS, n.dnsWatcher.Warnings()...)
	out.Add(wire.TopicLDAP, n.ldapSync.Warnings()...)
	out.Add(wire.TopicPort25, n.port25.Warnings()...)
	out.Add(wire.TopicWebhooks, n.webhooks.Warnings()...)
	if err := n.owner.Lost(); err != nil {
		out.Add(wire.TopicOwnership, err.Error())
	}
	out.Add(wire.TopicBackup, n.backups.Warnings()...)
	out.Add(wire.TopicMoves, n.mover.Warnings()...)
	out.Add(wire.TopicObjectStore, n.objectsWarnings()...)
	out.Add(wire.TopicBackup, n.backups.VersioningWarnings()...)
	out.Add(wire.TopicPostmaster, n.postmaster.Warnings()...)
	out.Add(wire.TopicMirror, n.mirror.Load().Warnings()...)
	if noDomains, err := n.cluster.Directory().HasNoDomains(); noDomains && err == nil && n.cluster.CatchUpProgress() == nil {
		deferred := "all mail"
		if len(n.opts.Config.Node.ProviderDomains) > 0 {
			deferred = "all mail except to the provider's own addresses"
		}
		out.Add(wire.TopicNoDomains, "no domains are configured, so "+deferred+" is deferred with 451: add or import domains (bsmtpd account import); "+
			"if domains existed before, check that this is the right data directory and cluster")
	}
	return out
}

var certCauses = map[host.CertProblem]wire.WarningCause{
	host.CertOther:    wire.WarningCertOther,
	host.CertExpiring: wire.WarningCertExpiring,
	host.CertExpired:  wire.WarningCertExpired,
	host.CertECDSA:    wire.WarningCertECDSA,
}

func addCertWarnings(out *wire.Warnings, warnings []host.CertWarning) {
	for _, w := range warnings {
		out.AddDetailed(wire.TopicTLS, w.Text, wire.WarningDetail{Cause: certCauses[w.Problem]})
	}
}

// affected returns the complete list that the warnings of a topic abbreviate.
func (n *Node) affected(topic wire.Topic) (out []wire.Affected) {
	if n.testCopy || !n.ready.Load() { // the components may not exist
		return nil
	}
	var domains []mail.Domain
	switch topic {
	case wire.TopicLDAP:
		domains = n.ldapSync.AffectedDomains()
	case wire.TopicMirror:
		domains = n.mirror.Load().AffectedDomains()
	case wire.TopicMoves:
		for _, problem := range n.mover.Problems() {
			out = append(out, wire.Affected{Text: problem})
		}
	}
	for _, name := range domains {
		item := wire.Affected{Text: string(name)}
		if d, _ := n.cluster.Directory().Domain(name); d != nil { // an unreadable domain is listed without its account
			item.Account = d.Login
		}
		out = append(out, item)
	}
	return out
}
