package node

import (
	"bsmtpd/filter/rescan"
)

// buildRescanner creates the service that checks waiting mail again.
func (n *Node) buildRescanner(clustered bool) {
	n.rescanner = rescan.New(rescan.Deps{
		Cluster: n.cluster, Filter: n.filter, VirusNotice: n.composer().Virus, Log: n.log, Metrics: n.reg, Clustered: clustered,
	})
}
