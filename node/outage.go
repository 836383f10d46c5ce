package node

import (
	"bsmtpd/account/outage"
	"bsmtpd/delivery/notice"
)

// buildOutageNotifier creates the service that notifies customers that their server is down.
func (n *Node) buildOutageNotifier() {
	cl := n.cluster
	env := func() outage.Env {
		settings := cl.Settings()
		return outage.Env{Now: cl.Now(), Spool: settings.Spool, Limits: settings.Limits}
	}
	n.outageNotifier = &notice.OutageNotifier{Base: n.noticeBase(), Outages: outage.NewScanner(outage.NewReader(cl.Spool().R)), Env: env, Commit: cl.ReportOutage}
}
