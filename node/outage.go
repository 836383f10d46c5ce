package node

import (
	"bsmtpd/account/outage"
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
