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

// localCluster is a bsmtpd cluster on this machine. Unlike the nodes of a fault-tolerant deployment, its nodes
// share CPUs and a disk.
type localCluster struct {
	b            *bench
	nodes        []*bsmtpd
	procs        *processGroup
	initialNodes int   // number of nodes that start creates
	diskBytes    int64 // if not zero, each node gets its own file system of this size
}

var _ server = (*localCluster)(nil)

func newLocalCluster(b *bench) *localCluster {
	return &localCluster{b: b, procs: &processGroup{}, initialNodes: 3}
}

func (c *localCluster) name() string         { return "bsmtpd" }
func (c *localCluster) addr() string         { return c.nodes[0].smtp }
func (c *localCluster) group() *processGroup { return c.procs }

// start forms a cluster with the first node as leader, and creates the default customer.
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

// waitForDomain waits until domain has been replicated to this node. A follower applies the change shortly after
// the leader has replied, and until then permanently rejects mail for the domain.
func (s *bsmtpd) waitForDomain(ctx context.Context, domain mail.Domain) error {
	return waitUntil(ctx, 20*time.Millisecond, s.node+" has replicated the account", func() (bool, error) {
		_, err := s.api.Domain(ctx, domain)
		return err == nil, err
	})
}

// addNode starts another node and waits until it is a ready voter.
func (c *localCluster) addNode(ctx context.Context, cfg serverConfig) error {
	s, err := c.prepareNode(ctx, cfg)
	if err != nil {
		return err
	}
	return c.startNode(ctx, s)
}

// prepareNode configures the next node without starting it. The first node initializes the cluster, and the others
// get a join token.
func (c *localCluster) prepareNode(ctx context.Context, cfg serverConfig) (*bsmtpd, error) {
	number := len(c.nodes) + 1
	s := &bsmtpd{b: c.b, procs: c.procs, sharedGroup: true, node: "n" + strconv.Itoa(number), ip: "127.0.0." + strconv.Itoa(number+1)}
	port, err := freeAddrOn(s.ip)
	if err != nil {
		return nil, err
	}
	s.nodeSettings = map[string]any{
		"node.name": s.node, "node.cluster.listen": port,
		"delivery.source_addresses": []string{s.ip}} // identifies the node to the customer servers
	if number > 1 {
		token, err := c.nodes[0].api.CreateClusterToken(ctx, wire.ClusterTokenRequest{})
		if err != nil {
			return nil, err
		}
		s.joinArgs = []string{"--join", c.nodes[0].nodeSettings["node.cluster.listen"].(string), "--token", token.Token}
	}
	err = s.configure(cfg)
	if err == nil && c.diskBytes > 0 {
		if err = mountDisk(ctx, s.dir, c.diskBytes); err == nil {
			err = s.writeConfig(cfg) // the mount hides the first copy
		}
	}
	if err != nil || number > 1 {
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

// role returns the role of the named cluster member, as reported by s.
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

// leader returns the index of the leader in c.nodes.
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

// stop kills all nodes. Their data is no longer needed, so there is no graceful shutdown.
func (c *localCluster) stop() {
	for _, s := range c.nodes {
		s.kill()
		s.stop()
	}
	c.procs.terminate()
}

func (c *localCluster) queued(ctx context.Context) (int, error)  { return c.nodes[0].queued(ctx) }
func (c *localCluster) isIdle(ctx context.Context) (bool, error) { return c.nodes[0].isIdle(ctx) }
func (c *localCluster) flush(ctx context.Context) error          { return c.nodes[0].flush(ctx) }

// queuedSenders returns the local parts of the senders of the node's queued messages, and the number of duplicates
// among them. Each message from a senderPool has a unique sender, which therefore identifies it.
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
