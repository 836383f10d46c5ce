package staff

import (
	"fmt"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerCluster registers the cluster pages: node status, warnings, leadership transfer, join tokens, node removal
// and key rotation.
func registerCluster(s *web.Site) {
	s.HandleStaff("GET /cluster", showCluster)
	s.HandleStaff("GET /warnings/{topic}", showWarningTopic)
	s.HandleStaffForm("make-cluster-token", "/cluster/tokens", nil, createToken)
	s.HandleStaffForm("drop-cluster-token", "/cluster/tokens/drop", nil, revokeToken)
	s.HandleStaffForm("transfer", "/cluster/transfer", showTransfer, transferLeadership)
	s.HandleStaffForm("remove-member", "/cluster/nodes/{node}/remove", showRemoveNode, removeNode)
	s.HandleStaffForm("rotate", "/cluster/rotate", showRotateCA, rotateCA)
}

// clusterPage is the template data of the cluster status page.
type clusterPage struct {
	fixFrame
	Cluster          wire.Cluster
	StandaloneReason string // why cluster status is unavailable; empty if it is available
	Nodes            []nodeRow
	UnhealthyNodes   int // number of nodes with problems
	Tokens           []wire.ClusterToken
	Generated        *wire.ClusterToken // a new join token, shown only once
	Fields           web.Fields
}

// nodeRow is a cluster member with its problems and warnings.
type nodeRow struct {
	wire.ClusterMember
	Problems     []string
	ProblemTopic wire.Topic
	Warnings     wire.Warnings
}

// Thresholds for the warnings on the cluster page.
const (
	maxLag          = 10_000 // Raft log entries
	maxClockSkew    = 500 * time.Millisecond
	minFreeSpace    = 5 << 30 // bytes
	minCertValidity = 7 * 24 * time.Hour
	maxBackupAge    = 36 * time.Hour
)

func newNodeRow(m wire.ClusterMember) nodeRow {
	r := nodeRow{ClusterMember: m, ProblemTopic: wire.TopicNode, Warnings: m.WarningsWithTopics()}
	if m.CatchUp != nil {
		r.ProblemTopic = wire.TopicCatchUp
	}
	if !m.Reachable {
		r.Problems = append(r.Problems, "Not responding.")
		return r
	}
	r.Problems = append(r.Problems, m.Reasons...)
	if m.Lag > maxLag && m.CatchUp == nil { // Reasons describes a catch-up
		r.Warnings.Add(wire.TopicCatchUp, fmt.Sprintf("%d Raft log entries behind. The node catches up automatically.", m.Lag))
	}
	if skew := time.Duration(m.ClockOffMS) * time.Millisecond; skew > maxClockSkew || skew < -maxClockSkew {
		r.Warnings.Add(wire.TopicClock, "The clock is off by "+skew.String()+". Check time synchronization (NTP).")
	}
	if m.DiskFree > 0 && m.DiskFree < minFreeSpace {
		r.Warnings.Add(wire.TopicDisk, "The disk is nearly full. New mail is deferred before space runs out.")
	}
	if left := time.Until(m.CertificateUntil); !m.CertificateUntil.IsZero() && left < minCertValidity {
		r.Warnings.Add(wire.TopicNodeCertificate, "The certificate expires soon and was not renewed automatically. Restart the node.")
	}
	return r
}

func loadClusterPage(req *web.Request) (*clusterPage, error) {
	p := &clusterPage{fixFrame: fixFrame{web.Frame{Title: "Cluster", Current: "cluster"}}, Fields: web.NewFields()}
	var err error
	p.Cluster, err = req.API.Cluster(req.Ctx)
	if mail.KindOf(err) == mail.NotFound || mail.KindOf(err) == mail.Invalid || mail.KindOf(err) == mail.Conflict {
		p.StandaloneReason = err.Error()
		return p, nil
	}
	if err != nil {
		return nil, err
	}
	for _, m := range p.Cluster.Members {
		row := newNodeRow(m)
		if len(row.Problems) > 0 {
			p.UnhealthyNodes++
		}
		p.Nodes = append(p.Nodes, row)
	}
	if req.Me.Can("list-cluster-tokens") && req.AsOf == nil {
		p.Tokens, err = req.API.ClusterTokens(req.Ctx)
	}
	return p, err
}

// FaultTolerance returns how many more voters can fail before the cluster loses its quorum and stops accepting
// mail.
func (p *clusterPage) FaultTolerance() int {
	voters, reachable := 0, 0
	for _, m := range p.Nodes {
		if m.Role == wire.RoleLeader || m.Role == wire.RoleVoter {
			if voters++; m.Reachable {
				reachable++
			}
		}
	}
	return reachable - (voters/2 + 1)
}

// Address returns the leader's cluster address, or "" if there is none.
func (p *clusterPage) Address() string {
	for _, m := range p.Nodes {
		if m.Node == p.Cluster.Leader {
			return m.ClusterMember.Address
		}
	}
	return ""
}

// OldBackup reports whether the last recorded backup is older than maxBackupAge.
func (p *clusterPage) OldBackup() bool {
	return p.Cluster.Backup != nil && time.Since(p.Cluster.Backup.At) > maxBackupAge
}

func showCluster(req *web.Request) error {
	p, err := loadClusterPage(req)
	if err != nil {
		return err
	}
	return req.Render("cluster", p)
}

func renderClusterError(req *web.Request, formErr error) error {
	p, err := loadClusterPage(req)
	if err != nil {
		return err
	}
	p.Fields = req.PostedFields()
	return req.RenderFormError("cluster", p, &p.Fields, formErr)
}

func createToken(req *web.Request) error {
	uses := 1
	fmt.Sscan(req.Form("uses"), &uses)
	created, err := req.API.CreateClusterToken(req.Ctx, wire.ClusterTokenRequest{Uses: uses})
	if err != nil {
		return renderClusterError(req, err)
	}
	p, err := loadClusterPage(req)
	if err != nil {
		return err
	}
	p.Generated = &created
	return req.Render("cluster", p)
}

func revokeToken(req *web.Request) error {
	if err := req.API.RevokeClusterToken(req.Ctx, req.Form("id")); err != nil {
		return renderClusterError(req, err)
	}
	return req.Confirm("/cluster", "Token revoked.")
}

func confirmTransfer(req *web.Request, formErr error) error {
	to := req.HTTP.FormValue("to")
	target := to
	if to == "" {
		target = "the most up-to-date node"
	}
	return renderConfirmation(req, &confirmationPage{Current: "cluster", Heading: "Transfer leadership to " + target + "?", Action: "/cluster/transfer", Back: "/cluster", Hidden: [][2]string{{"to", to}},
		Effects: []string{"New mail is deferred for about a second, and senders retry. No mail is lost, and deliveries in progress continue."}, Undo: "Transfer leadership back.", Label: "Transfer leadership"}, formErr)
}

func showTransfer(req *web.Request) error { return confirmTransfer(req, nil) }

func transferLeadership(req *web.Request) error {
	l, err := req.API.Transfer(req.Ctx, req.Form("to"))
	if err != nil {
		return confirmTransfer(req, err)
	}
	return req.Confirm("/cluster", l.Leader+" is now the leader.")
}

func confirmRemoveNode(req *web.Request, formErr error) error {
	node := req.HTTP.PathValue("node")
	return renderConfirmation(req, &confirmationPage{Current: "cluster", Heading: "Remove node " + node + " from the cluster?", Action: "/cluster/nodes/" + node + "/remove", Back: "/cluster",
		Effects: []string{"Replication to the node stops, and it cannot rejoin with its current data.", "All accepted mail is stored on the other nodes.", "Do not remove a node that is only temporarily down. It catches up automatically."},
		Undo:    "Removal is permanent. To add the node again, move its data directory aside and join with a new token.", Reason: "Reason", ReasonRequired: true, Label: "Remove " + node, Danger: true}, formErr)
}

func showRemoveNode(req *web.Request) error { return confirmRemoveNode(req, nil) }

func removeNode(req *web.Request) error {
	reason, err := reasonField(req, true)
	if err == nil {
		_, err = req.API.RemoveMember(req.Ctx, req.HTTP.PathValue("node"), reason)
	}
	if err != nil {
		return confirmRemoveNode(req, err)
	}
	return req.Confirm("/cluster", req.HTTP.PathValue("node")+" was removed from the cluster.")
}

func confirmRotateCA(req *web.Request, formErr error) error {
	return renderConfirmation(req, &confirmationPage{Current: "cluster", Heading: "Rotate the cluster CA and all node keys?", Action: "/cluster/rotate", Back: "/cluster",
		Effects: []string{"Stolen node keys and old backups of a data directory no longer give access to the cluster.", "Unused join tokens are revoked. Offline nodes get a new certificate when they reconnect."},
		Undo:    "Not needed.", Reason: "Reason", ReasonRequired: true, Label: "Rotate keys"}, formErr)
}

func showRotateCA(req *web.Request) error { return confirmRotateCA(req, nil) }

func rotateCA(req *web.Request) error {
	reason, err := reasonField(req, true)
	if err == nil {
		_, err = req.API.RotateCA(req.Ctx, reason)
	}
	if err != nil {
		return confirmRotateCA(req, err)
	}
	return req.Confirm("/cluster", "Cluster keys rotated.")
}
