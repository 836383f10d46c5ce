package node

import (
	"bsmtpd/account/directory"
	"bsmtpd/account/outage"
	"bsmtpd/api/wire"
	"bsmtpd/delivery/notice"
)

// buildOutageNotifier creates the service that notifies customers that their server is down.
func (n *Node) buildOutageNotifier(clustered bool) {
	cl := n.cluster
	env := func() outage.Env {
		settings := cl.Settings()
		return outage.Env{Now: cl.Now(), Spool: settings.Spool, Limits: settings.Limits}
	}
	n.outageNotifier = notice.NewOutageNotifier(notice.OutageDeps{
		Hostname: n.hostname, Outages: outage.NewScanner(outage.NewReader(cl.Spool().R)), Router: n.noticeRouter(), Env: env,
		PortalURL: func() string { return *n.portalURL.Load() }, Commit: cl.ReportOutage, Log: n.log, Clustered: clustered,
	})
}

// outageWarnings reports a default outage notice that waits for an upgrade.
func (n *Node) outageWarnings() (out wire.Warnings) {
	c := n.appliedConfig.Load()
	if c == nil || c.Spool.OutageNotice == 0 {
		return nil
	}
	if protocol, _ := n.cluster.CommonProtocol(); protocol < directory.OutageVersion {
		out.Add(wire.TopicConfig, `spool.outage_notice has no effect until the upgrade is finalized with "bsmtpd cluster finalize"`)
	}
	return out
}
