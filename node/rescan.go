package node

import (
	"bsmtpd/delivery/notice"
	"bsmtpd/filter/rescan"
)

// buildRescanner creates the service that checks waiting mail again.
func (n *Node) buildRescanner(clustered bool) {
	composer := notice.VirusComposer{Hostname: n.hostname, Router: n.noticeRouter(), Now: n.cluster.Now}
	n.rescanner = rescan.New(rescan.Deps{
		Cluster: n.cluster, Filter: n.filter, VirusNotice: composer.Compose, Log: n.log, Metrics: n.reg, Clustered: clustered,
	})
}
