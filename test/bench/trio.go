package main

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// trio is a cluster of nodes on this machine: they share its processors and its
// disk, which nodes that are to survive a machine do not.
type trio struct {
	b     *bench
	nodes []*bsmtpd
	all   *group
	count int // of nodes at the start
}

var _ server = (*trio)(nil)

func newTrio(b *bench) *trio { return &trio{b: b, all: &group{}, count: 3} }

func (t *trio) name() string  { return "bsmtpd" }
func (t *trio) addr() string  { return t.nodes[0].smtp }
func (t *trio) group() *group { return t.all }

// start forms a cluster with the one customer, which the first node leads.
func (t *trio) start(ctx context.Context, want setup) error {
	t.all = newGroup("trio")
	for range t.count {
		if err := t.add(ctx, want); err != nil {
			return err
		}
	}
	if err := t.nodes[0].enrolCustomer(ctx, want); err != nil {
		return err
	}
	for _, s := range t.nodes[1:] {
		if err := s.knows(ctx, customerDomain); err != nil {
			return err
		}
	}
	return nil
}

// knows waits until a customer's domain is known here: a follower hears of it a moment
// after the leader has answered, and until then refuses his mail for good.
func (s *bsmtpd) knows(ctx context.Context, domain mail.Domain) error {
	return until(ctx, 20*time.Millisecond, s.node+" has replicated the account", func() (bool, error) {
		_, err := s.api.Domain(ctx, domain)
		return err == nil, err
	})
}

// add starts one more node, and returns when it is ready and has a vote.
func (t *trio) add(ctx context.Context, want setup) error {
	s, err := t.prepare(ctx, want)
	if err != nil {
		return err
	}
	return t.begin(ctx, s)
}

// prepare makes the directory of one more node, with a token where it is to join.
func (t *trio) prepare(ctx context.Context, want setup) (*bsmtpd, error) {
	number := len(t.nodes) + 1
	s := &bsmtpd{b: t.b, all: t.all, shared: true, node: "n" + strconv.Itoa(number), ip: "127.0.0." + strconv.Itoa(number+1)}
	port, err := freeAddrOf(s.ip)
	if err != nil {
		return nil, err
	}
	s.own = map[string]any{
		"node.name": s.node, "node.cluster.listen": port,
		"delivery.source_addresses": []string{s.ip}} // customers' servers know the node by it
	if number > 1 {
		token, err := t.nodes[0].api.MakeClusterToken(ctx, wire.ClusterTokenOrder{})
		if err != nil {
			return nil, err
		}
		s.join = []string{"--join", t.nodes[0].own["node.cluster.listen"].(string), "--token", token.Token}
	}
	if err := s.configure(want); err != nil || number > 1 {
		return s, err
	}
	if said, err := exec.CommandContext(ctx, t.b.binary, "cluster", "init", "--config", s.config()).CombinedOutput(); err != nil {
		return s, fmt.Errorf("initialize the first node's data directory: %w\n%s", err, said)
	}
	return s, nil
}

func (t *trio) begin(ctx context.Context, s *bsmtpd) error {
	t.nodes = append(t.nodes, s)
	if err := s.launch(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	return until(ctx, 20*time.Millisecond, s.node+" is a ready voter", func() (bool, error) {
		role, err := t.nodes[0].role(ctx, s.node)
		return err == nil && (role == wire.RoleVoter || role == wire.RoleLeader) && s.ready(ctx), err
	})
}

// role of a member, as this node knows.
func (s *bsmtpd) role(ctx context.Context, node string) (string, error) {
	c, err := s.api.Cluster(ctx)
	for _, m := range c.Members {
		if m.Node == node {
			return m.Role, err
		}
	}
	return "", err
}

func (s *bsmtpd) ready(ctx context.Context) bool {
	resp, err := s.admin(ctx, "/readyz")
	if err != nil {
		return false
	}
	resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// leader is the place in nodes of the one that leads.
func (t *trio) leader(ctx context.Context) (int, error) {
	c, err := t.nodes[0].api.Cluster(ctx)
	if err != nil {
		return 0, err
	}
	for i, s := range t.nodes {
		if s.node == c.Leader {
			return i, nil
		}
	}
	return 0, fmt.Errorf("no leader: %q", c.Leader)
}

func (t *trio) addrs() []string {
	var out []string
	for _, s := range t.nodes {
		out = append(out, s.smtp)
	}
	return out
}

// stop takes all nodes away: what they hold is not needed any more.
func (t *trio) stop() {
	for _, s := range t.nodes {
		if s.run != nil {
			s.run.kill()
		}
		s.stop()
	}
	t.all.end()
}

func (t *trio) queued(ctx context.Context) (int, error)   { return t.nodes[0].queued(ctx) }
func (t *trio) settled(ctx context.Context) (bool, error) { return t.nodes[0].settled(ctx) }
func (t *trio) flush(ctx context.Context) error           { return t.nodes[0].flush(ctx) }

// stored names the messages that a node has queued by their senders; each of
// couriers' has one of its own. It counts those that are there twice.
func (s *bsmtpd) stored(ctx context.Context) (names map[string]bool, twice int, err error) {
	names = map[string]bool{}
	for row, err := range s.api.Messages(ctx, wire.Filter{}, client.Page{}) {
		if err != nil {
			return nil, 0, err
		}
		name, _, _ := strings.Cut(row.Sender, "@")
		if names[name] {
			twice++
		}
		names[name] = true
	}
	return names, twice, nil
}
