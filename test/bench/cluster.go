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

// localCluster is a cluster of nodes on this machine: they share its processors and its
// disk, which nodes that are to survive a machine do not.
type localCluster struct {
	b            *bench
	nodes        []*bsmtpd
	procs        *processGroup
	initialNodes int // of nodes at the start
}

var _ server = (*localCluster)(nil)

func newLocalCluster(b *bench) *localCluster {
	return &localCluster{b: b, procs: &processGroup{}, initialNodes: 3}
}

func (c *localCluster) name() string         { return "bsmtpd" }
func (c *localCluster) addr() string         { return c.nodes[0].smtp }
func (c *localCluster) group() *processGroup { return c.procs }

// start forms a cluster with the one customer, which the first node leads.
func (c *localCluster) start(ctx context.Context, cfg serverConfig) error {
	c.procs = newProcessGroup("trio")
	for range c.initialNodes {
		if err := c.addNode(ctx, cfg); err != nil {
			return err
		}
	}
	if err := c.nodes[0].addCustomer(ctx, cfg); err != nil {
		return err
	}
	for _, s := range c.nodes[1:] {
		if err := s.waitForDomain(ctx, customerDomain); err != nil {
			return err
		}
	}
	return nil
}

// waitForDomain waits until a customer's domain is known here: a follower hears of it a moment
// after the leader has answered, and until then refuses his mail for good.
func (s *bsmtpd) waitForDomain(ctx context.Context, domain mail.Domain) error {
	return waitUntil(ctx, 20*time.Millisecond, s.node+" has replicated the account", func() (bool, error) {
		_, err := s.api.Domain(ctx, domain)
		return err == nil, err
	})
}

// addNode starts one more node, and returns when it is ready and has a vote.
func (c *localCluster) addNode(ctx context.Context, cfg serverConfig) error {
	s, err := c.prepareNode(ctx, cfg)
	if err != nil {
		return err
	}
	return c.startNode(ctx, s)
}

// prepareNode makes the directory of one more node, with a token where it is to join.
func (c *localCluster) prepareNode(ctx context.Context, cfg serverConfig) (*bsmtpd, error) {
	number := len(c.nodes) + 1
	s := &bsmtpd{b: c.b, procs: c.procs, sharedGroup: true, node: "n" + strconv.Itoa(number), ip: "127.0.0." + strconv.Itoa(number+1)}
	port, err := freeAddrOn(s.ip)
	if err != nil {
		return nil, err
	}
	s.nodeSettings = map[string]any{
		"node.name": s.node, "node.cluster.listen": port,
		"delivery.source_addresses": []string{s.ip}} // customers' servers know the node by it
	if number > 1 {
		token, err := c.nodes[0].api.MakeClusterToken(ctx, wire.ClusterTokenOrder{})
		if err != nil {
			return nil, err
		}
		s.joinArgs = []string{"--join", c.nodes[0].nodeSettings["node.cluster.listen"].(string), "--token", token.Token}
	}
	if err := s.configure(cfg); err != nil || number > 1 {
		return s, err
	}
	if output, err := exec.CommandContext(ctx, c.b.binary, "cluster", "init", "--config", s.configPath()).CombinedOutput(); err != nil {
		return s, fmt.Errorf("initialize the first node's data directory: %w\n%s", err, output)
	}
	return s, nil
}

func (c *localCluster) startNode(ctx context.Context, s *bsmtpd) error {
	c.nodes = append(c.nodes, s)
	if err := s.launch(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	return waitUntil(ctx, 20*time.Millisecond, s.node+" is a ready voter", func() (bool, error) {
		role, err := c.nodes[0].role(ctx, s.node)
		return err == nil && (role == wire.RoleVoter || role == wire.RoleLeader) && s.isReady(ctx), err
	})
}

// role of a member, as this node knows.
func (s *bsmtpd) role(ctx context.Context, node string) (string, error) {
	status, err := s.api.Cluster(ctx)
	for _, m := range status.Members {
		if m.Node == node {
			return m.Role, err
		}
	}
	return "", err
}

func (s *bsmtpd) isReady(ctx context.Context) bool {
	resp, err := s.adminGet(ctx, "/readyz")
	if err != nil {
		return false
	}
	resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// leader is the place in nodes of the one that leads.
func (c *localCluster) leader(ctx context.Context) (int, error) {
	status, err := c.nodes[0].api.Cluster(ctx)
	if err != nil {
		return 0, err
	}
	for i, s := range c.nodes {
		if s.node == status.Leader {
			return i, nil
		}
	}
	return 0, fmt.Errorf("no leader: %q", status.Leader)
}

func (c *localCluster) addrs() []string {
	var out []string
	for _, s := range c.nodes {
		out = append(out, s.smtp)
	}
	return out
}

// stop takes all nodes away: what they hold is not needed any more.
func (c *localCluster) stop() {
	for _, s := range c.nodes {
		if s.proc != nil {
			s.proc.kill()
		}
		s.stop()
	}
	c.procs.terminate()
}

func (c *localCluster) queued(ctx context.Context) (int, error)  { return c.nodes[0].queued(ctx) }
func (c *localCluster) isIdle(ctx context.Context) (bool, error) { return c.nodes[0].isIdle(ctx) }
func (c *localCluster) flush(ctx context.Context) error          { return c.nodes[0].flush(ctx) }

// queuedSenders names the messages that a node has queued by their senders; each of
// couriers' has one of its own. It counts those that are there twice.
func (s *bsmtpd) queuedSenders(ctx context.Context) (names map[string]bool, duplicates int, err error) {
	names = map[string]bool{}
	for msg, err := range s.api.Messages(ctx, wire.Filter{}, client.Page{}) {
		if err != nil {
			return nil, 0, err
		}
		name, _, _ := strings.Cut(msg.Sender, "@")
		if names[name] {
			duplicates++
		}
		names[name] = true
	}
	return names, duplicates, nil
}
