package node

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"bsmtpd/account/mirror"
	"bsmtpd/api"
	"bsmtpd/cluster"
	"bsmtpd/cluster/membership"
	"bsmtpd/delivery/dispatch"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// together is the nodes of the cluster as the API wants to see them.
type together struct{ *cluster.Node }

var _ api.Cluster = together{}

const (
	// transferTime bounds a change of the lead, and leaderLook is how often it is looked
	// whether there is one.
	transferTime = 15 * time.Second
	leaderLook   = 20 * time.Millisecond

	foundTime = 5 * time.Second // how long a token waits for a new cluster's authority
	foundLook = 100 * time.Millisecond
)

// State implements api.Cluster.
func (t together) State(ctx context.Context) (api.ClusterState, error) {
	members, err := t.Status(ctx)
	if err != nil {
		return api.ClusterState{}, err
	}
	self := t.SelfStatus()
	id := t.Identity()
	out := api.ClusterState{Cluster: id.Cluster, Node: id.Node, Leader: t.Leader(), Term: self.Term}
	if out.Speaks, err = t.Speaks(); err != nil {
		return out, err
	}
	last := self.Committed
	for _, m := range members {
		if m.Node == out.Leader && m.Reachable {
			last = m.Self.Last
		}
	}
	for _, m := range members {
		out.Members = append(out.Members, memberOf(m, out.Leader, last))
	}
	if b, err := t.Roster().Backup(); err == nil && b != nil { // a damaged row is no reason to tell nothing
		out.Backup = &api.ClusterBackup{At: b.At.Std(), Node: b.Node, Bytes: b.Bytes, By: b.By}
	}
	return out, nil
}

// memberOf tells of one member; last is the leader's last entry.
func memberOf(m cluster.MemberStatus, leader string, last uint64) api.ClusterMember {
	s := m.Self
	out := api.ClusterMember{Node: m.Node, Address: m.Address, Site: m.Site, Role: m.Role, Reachable: m.Reachable, Version: m.Version, Speaks: max(1, m.Speaks),
		CertificateUntil: m.Until.Std(), LastContactMS: -1, DiskFree: -1}
	if !m.Reachable {
		out.Reasons = []string{api.NoAnswer}
		if m.Why != "" {
			out.Reasons = append(out.Reasons, m.Why)
		}
		return out
	}
	out.Term, out.Applied, out.DiskFree, out.Reasons = s.Term, s.Applied, s.DiskFree, s.NotReady
	out.Warnings, out.Sources, out.Pool = s.Warnings, s.Sources, api.PoolOf(m.Node, s.Pool)
	out.Rules, out.Encryption, out.Confinement = s.Rules, encryptionOf(s.Encryption), confinementOf(s.Confinement)
	out.Lag = last - min(last, s.Applied)
	out.ClockOffMS = m.ClockOff.Milliseconds()
	switch {
	case m.Node == leader:
		out.LastContactMS = 0
	case s.LastContact < year:
		out.LastContactMS = s.LastContact.Milliseconds()
	}
	if s.Version != "" {
		out.Version = s.Version
	}
	out.Ready = len(out.Reasons) == 0
	return out
}

// year is longer than any contact is ago: a node that has heard of no leader counts
// from the beginning of time.
const year = 365 * 24 * time.Hour

// MakeToken implements api.Cluster.
func (t together) MakeToken(ctx context.Context, uses int, life time.Duration, by string) (api.ClusterToken, error) {
	wait, cancel := context.WithTimeout(ctx, foundTime)
	defer cancel()
	made, err := t.NewToken(ctx, uses, life, by)
	// The first start of a cluster makes its authority in its first moments, and who
	// makes a token then should not be sent away.
	for mail.KindOf(err) == mail.Unavailable && host.Sleep(wait, foundLook) == nil {
		made, err = t.NewToken(ctx, uses, life, by)
	}
	if err != nil {
		return api.ClusterToken{}, err
	}
	return api.ClusterToken{ID: made.ID, Uses: uses, Expires: made.Expires.Std(), Token: made.Text()}, nil
}

// Tokens implements api.Cluster.
func (t together) Tokens(context.Context) ([]api.ClusterToken, error) {
	all, err := t.Roster().Tokens()
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	var out []api.ClusterToken
	for _, r := range all {
		if r.Expires <= t.Now() {
			continue
		}
		tok := api.ClusterToken{ID: r.ID, Uses: r.Uses, Expires: r.Expires.Std()}
		for _, u := range r.Used {
			tok.Used = append(tok.Used, u.Node)
		}
		out = append(out, tok)
	}
	return out, nil
}

// DropToken implements api.Cluster.
func (t together) DropToken(ctx context.Context, id, by string) error {
	return command.Do(ctx, t.Node, membership.DropToken{ID: id, By: by})
}

// Remove implements api.Cluster. Whoever leads and is to go gives the lead away first,
// so that its removal is committed by those that stay.
func (t together) Remove(ctx context.Context, node, by, reason string) (api.ClusterRemoved, error) {
	if err := t.Barrier(ctx); err != nil {
		return api.ClusterRemoved{}, err
	}
	if t.Leader() == node && t.spare(node) {
		if _, err := t.Transfer(ctx, ""); err != nil {
			return api.ClusterRemoved{}, fmt.Errorf("transfer leadership before removing the node: %w", err)
		}
	}
	r, err := command.Propose(ctx, t, membership.RemoveMember{Node: node, By: by, Reason: reason})
	if err != nil {
		return api.ClusterRemoved{}, err
	}
	return api.ClusterRemoved{Node: r.Member.Node, Tokens: r.Tokens}, nil
}

// Rotate implements api.Cluster.
func (t together) Rotate(ctx context.Context, by, reason string) (api.ClusterRotated, error) {
	r, err := t.Node.Rotate(ctx, by, reason)
	return api.ClusterRotated{Tokens: r.Tokens, Pending: r.Pending}, err
}

// StepBack implements api.Cluster.
func (t together) StepBack(ctx context.Context, by string) (int, error) {
	members, err := t.Roster().Members()
	if err == nil && len(members) <= 1 {
		return 0, mail.Fail(mail.Conflict, "a single node needs no preparation: stop it, run \"bsmtpd spool downgrade\", and start the older version")
	}
	if err == nil || mail.KindOf(err) == mail.Broken {
		return t.Node.StepBack(ctx, by)
	}
	return 0, err
}

// spare reports whether another than node can lead.
func (t together) spare(node string) bool {
	members, _ := t.Roster().Members()
	for _, m := range members {
		if m.Node != node && !m.Learner {
			return true
		}
	}
	return false
}

// Transfer implements api.Cluster. Only the leader can give the lead away, so another
// node asks it to.
func (t together) Transfer(ctx context.Context, to string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, transferTime)
	defer cancel()
	before, err := t.checkTransfer(to)
	if err != nil || to == before {
		return before, err
	}
	if before == t.Identity().Node {
		err = t.giveAway(ctx, to)
	} else {
		err = t.askToTransfer(ctx, before, to)
	}
	if err != nil {
		return "", err
	}
	for {
		if now := t.Leader(); now != "" && now != before {
			return now, nil
		}
		if err := host.Sleep(ctx, leaderLook); err != nil {
			return "", mail.Fail(mail.Unavailable, fmt.Sprintf("%s stepped down, but no new leader has been elected yet; see \"bsmtpd cluster status\"", before))
		}
	}
}

// checkTransfer says who leads, and refuses what cannot be.
func (t together) checkTransfer(to string) (leader string, err error) {
	leader = t.Leader()
	if leader == "" {
		return "", mail.Fail(mail.Unavailable, "the cluster has no leader; run \"bsmtpd cluster status\" to see which nodes are reachable")
	}
	if to == "" {
		if !t.spare(leader) {
			return "", mail.Fail(mail.Conflict, fmt.Sprintf("cannot transfer leadership: node %s is the only voter", leader))
		}
		return leader, nil
	}
	m, ok, err := t.Roster().Member(to)
	switch {
	case err != nil:
		return "", err
	case to == leader:
	case !ok:
		return "", mail.Fail(mail.NotFound, fmt.Sprintf("%s is not a cluster member; see \"bsmtpd cluster status\"", to))
	case m.Learner:
		return "", mail.Fail(mail.Conflict, fmt.Sprintf("node %s is a non-voting learner and cannot become leader", to))
	}
	return leader, nil
}

func (t together) giveAway(ctx context.Context, to string) error {
	if err := t.Node.Transfer(ctx, to); err != nil {
		return &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("%s remains the leader: %w", t.Identity().Node, err)}
	}
	return nil
}

const (
	pathTransfer = "/v1/transfer" // a call to the leader: POST with the node in "to"
	maxWords     = 4 << 10        // of an answer to it
)

func (t together) askToTransfer(ctx context.Context, leader, to string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+leader+pathTransfer+"?to="+url.QueryEscape(to), nil)
	if err != nil {
		return err
	}
	resp, err := t.Client().Do(req)
	if err != nil {
		return &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("request leadership transfer from node %s: %w", leader, err)}
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxWords))
	if resp.StatusCode != http.StatusNoContent {
		return mail.Fail(mail.Unavailable, fmt.Sprintf("node %s: %s", leader, strings.TrimSpace(string(text))))
	}
	return nil
}

// calls are what other nodes may ask this one, beside what cluster answers itself.
func (n *Node) calls() map[string]http.Handler {
	calls := dispatch.Desk{Node: n.opts.Config.Node.Name, Pusher: n.pusher.Load, Ready: n.ready.Load, Lines: func() *dispatch.Lines { return n.lines }}.Calls()
	calls["POST "+pathTransfer] = http.HandlerFunc(n.serveTransfer)
	calls[mirror.Call] = http.HandlerFunc(n.serveMirror)
	maps.Copy(calls, n.board.Calls())
	return calls
}

func (n *Node) serveTransfer(w http.ResponseWriter, r *http.Request) {
	if !n.ready.Load() {
		http.Error(w, "the node is starting or stopping", http.StatusServiceUnavailable)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), transferTime)
	defer cancel()
	if err := (together{n.cluster}).giveAway(ctx, r.URL.Query().Get("to")); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// Snapshot implements api.Cluster.
func (t together) Snapshot(context.Context) error {
	t.CutLog()
	return nil
}

// BackedUp implements api.Cluster.
func (t together) BackedUp(ctx context.Context, by string, bytes int64) error {
	return command.Do(ctx, t.Node, membership.BackedUp{Node: t.Identity().Node, Bytes: bytes, By: by})
}

// Backup implements api.Cluster.
func (t together) Backup(context.Context) (io.ReadCloser, int64, error) {
	r, size, err := t.OpenBackup()
	return backup{r}, size, err
}

type backup struct{ cluster.BackupReader }

// About implements api.Describing.
func (b backup) About() any { return b.Info() }
