package staff

import (
	"fmt"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// The nodes together: who leads, who is behind, who may join, and what to do when one is lost.
func nodesPages(s *web.Site) {
	s.HandleStaff("GET /cluster", clusterPage)
	s.HandleOperatorForm("/cluster/tokens", nil, makeToken)
	s.HandleOperatorForm("/cluster/tokens/drop", nil, dropToken)
	s.HandleOperatorForm("/cluster/transfer", transferPage, transfer)
	s.HandleOperatorForm("/cluster/nodes/{node}/remove", removeNodePage, removeNode)
	s.HandleOperatorForm("/cluster/rotate", rotatePage, rotate)
}

type clusterPageData struct {
	fixFrame
	Cluster wire.Cluster
	Alone   string // why there is no cluster; empty: there is one
	Nodes   []nodeRow
	Wrong   int // nodes with something wrong
	Tokens  []wire.ClusterToken
	Made    *wire.ClusterToken // it is shown this once
	Fields  web.Fields
}

// nodeRow is a member with what is wrong with it.
type nodeRow struct {
	wire.ClusterMember
	Bad  []string
	Look []string

	LowDisk bool
}

// From what on a node is worth a look.
const (
	farBehind  = 10_000 // entries of the log
	wrongClock = 500 * time.Millisecond
	littleRoom = 5 << 30 // bytes
	soonEnds   = 7 * 24 * time.Hour
	oldBackup  = 36 * time.Hour
)

func judgeNode(m wire.ClusterMember) nodeRow {
	r := nodeRow{ClusterMember: m, Look: m.Warnings}
	if !m.Reachable {
		r.Bad = append(r.Bad, "Not responding.")
		return r
	}
	r.Bad = append(r.Bad, m.Reasons...)
	if m.Lag > farBehind {
		r.Look = append(r.Look, fmt.Sprintf("%d Raft log entries behind. The node catches up automatically.", m.Lag))
	}
	if off := time.Duration(m.ClockOffMS) * time.Millisecond; off > wrongClock || off < -wrongClock {
		r.Look = append(r.Look, "The clock is off by "+off.String()+". Check time synchronization (NTP).")
	}
	if m.DiskFree > 0 && m.DiskFree < littleRoom {
		r.LowDisk = true
		r.Look = append(r.Look, "The disk is nearly full. New mail is deferred before space runs out.")
	}
	if left := time.Until(m.CertificateUntil); !m.CertificateUntil.IsZero() && left < soonEnds {
		r.Look = append(r.Look, "The certificate expires soon and was not renewed automatically. Restart the node.")
	}
	return r
}

func newCluster(v *web.Request) (*clusterPageData, error) {
	p := &clusterPageData{fixFrame: fixFrame{web.Frame{Title: "Cluster", Current: "cluster"}}, Fields: web.NewFields()}
	var err error
	p.Cluster, err = v.API.Cluster(v.Ctx)
	if mail.KindOf(err) == mail.NotFound || mail.KindOf(err) == mail.Invalid || mail.KindOf(err) == mail.Conflict {
		p.Alone = err.Error()
		return p, nil
	}
	if err != nil {
		return nil, err
	}
	for _, m := range p.Cluster.Members {
		row := judgeNode(m)
		if len(row.Bad) > 0 {
			p.Wrong++
		}
		p.Nodes = append(p.Nodes, row)
	}
	if v.Me.Role == "operator" && v.AsOf == nil {
		p.Tokens, err = v.API.ClusterTokens(v.Ctx)
	}
	return p, err
}

// Spare is how many nodes may still be lost before mail is refused.
func (p *clusterPageData) Spare() int {
	voters, there := 0, 0
	for _, m := range p.Nodes {
		if m.Role == wire.RoleLeader || m.Role == wire.RoleVoter {
			if voters++; m.Reachable {
				there++
			}
		}
	}
	return there - (voters/2 + 1)
}

// Address is where others reach the leader; empty: nowhere.
func (p *clusterPageData) Address() string {
	for _, m := range p.Nodes {
		if m.Node == p.Cluster.Leader {
			return m.ClusterMember.Address
		}
	}
	return ""
}

// OldBackup reports that nobody has made a backup since yesterday.
func (p *clusterPageData) OldBackup() bool {
	return p.Cluster.Backup != nil && time.Since(p.Cluster.Backup.At) > oldBackup
}

func clusterPage(v *web.Request) error {
	p, err := newCluster(v)
	if err != nil {
		return err
	}
	return v.Render("cluster", p)
}

func clusterAgain(v *web.Request, wrong error) error {
	p, err := newCluster(v)
	if err != nil {
		return err
	}
	p.Fields = v.PostedFields()
	return v.RenderFormError("cluster", p, &p.Fields, wrong)
}

func makeToken(v *web.Request) error {
	uses := 1
	fmt.Sscan(v.Form("uses"), &uses)
	made, err := v.API.MakeClusterToken(v.Ctx, wire.ClusterTokenOrder{Uses: uses})
	if err != nil {
		return clusterAgain(v, err)
	}
	p, err := newCluster(v)
	if err != nil {
		return err
	}
	p.Made = &made
	return v.Render("cluster", p)
}

func dropToken(v *web.Request) error {
	if err := v.API.DropClusterToken(v.Ctx, v.Form("id")); err != nil {
		return clusterAgain(v, err)
	}
	return v.RedirectWithNote("/cluster", web.Note{Kind: "ok", Text: "Token revoked."})
}

func askTransfer(v *web.Request, wrong error) error {
	to := v.HTTP.FormValue("to")
	whom := to
	if to == "" {
		whom = "the most up-to-date node"
	}
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "cluster"}, Head: "Transfer leadership to " + whom + "?", To: "/cluster/transfer", Back: "/cluster", Hidden: [][2]string{{"to", to}},
		What: []string{"New mail is deferred for about a second, and senders retry. No mail is lost, and deliveries in progress continue."}, Undo: "Transfer leadership back.", Word: "Transfer leadership"}, wrong)
}

func transferPage(v *web.Request) error { return askTransfer(v, nil) }

func transfer(v *web.Request) error {
	l, err := v.API.Transfer(v.Ctx, v.Form("to"))
	if err != nil {
		return askTransfer(v, err)
	}
	return v.RedirectWithNote("/cluster", web.Note{Kind: "ok", Text: l.Leader + " is now the leader."})
}

func askNode(v *web.Request, wrong error) error {
	node := v.HTTP.PathValue("node")
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "cluster"}, Head: "Remove node " + node + " from the cluster?", To: "/cluster/nodes/" + node + "/remove", Back: "/cluster",
		What: []string{"Replication to the node stops, and it cannot rejoin with its current data.", "All accepted mail is stored on the other nodes.", "Do not remove a node that is only temporarily down. It catches up automatically."},
		Undo: "Removal is permanent. To add the node again, move its data directory aside and join with a new token.", Reason: "Reason", Need: true, Word: "Remove " + node, Danger: true}, wrong)
}

func removeNodePage(v *web.Request) error { return askNode(v, nil) }

func removeNode(v *web.Request) error {
	why, err := reasonField(v, true)
	if err == nil {
		_, err = v.API.RemoveMember(v.Ctx, v.HTTP.PathValue("node"), why)
	}
	if err != nil {
		return askNode(v, err)
	}
	return v.RedirectWithNote("/cluster", web.Note{Kind: "ok", Text: v.HTTP.PathValue("node") + " was removed from the cluster."})
}

func askRotate(v *web.Request, wrong error) error {
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "cluster"}, Head: "Rotate the cluster CA and all node keys?", To: "/cluster/rotate", Back: "/cluster",
		What: []string{"Stolen node keys and old backups of a data directory no longer give access to the cluster.", "Unused join tokens are revoked. Offline nodes get a new certificate when they reconnect."},
		Undo: "Not needed.", Reason: "Reason", Need: true, Word: "Rotate keys"}, wrong)
}

func rotatePage(v *web.Request) error { return askRotate(v, nil) }

func rotate(v *web.Request) error {
	why, err := reasonField(v, true)
	if err == nil {
		_, err = v.API.Rotate(v.Ctx, why)
	}
	if err != nil {
		return askRotate(v, err)
	}
	return v.RedirectWithNote("/cluster", web.Note{Kind: "ok", Text: "Cluster keys rotated."})
}
