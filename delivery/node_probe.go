package delivery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/host"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

const (
	probeTimeout = 10 * time.Second       // for one connection, including its DNS lookup
	probePause   = 500 * time.Millisecond // after a connection, so that the server can close it before the next
)

// nodeProbe tests whether a node is sick for a service, with connections that carry no mail.
type nodeProbe struct {
	healthKey
	missed     []connection // as in healthState
	controls   []connection // recent successes, because the missed servers may all have a firewall, or be offline by now
	references []string     // the nodes with which it can be compared
	turn       int          // selects one of references
	wasSick    bool

	// The probe updates the remaining fields.
	fault     string       // why the node is sick, or empty
	reachable []connection // missed servers that the first round has reached only from another node
	confirmed []connection // missed servers that another node has reached, if the node is sick or they are too few to tell
}

// reference returns the node with which the probed one is compared on the server of c. The nodes take turns, because
// one of them may have the same fault.
func (p *nodeProbe) reference(c connection) string {
	if slices.Contains(p.references, c.node) {
		return c.node
	}
	return p.references[p.turn%len(p.references)]
}

// withControls returns the servers, followed by the other controls that are comparable with a missed one.
func (p *nodeProbe) withControls(servers, missed []connection) []connection {
	for _, c := range p.controls {
		isListed := slices.ContainsFunc(servers, func(o connection) bool { return o.server == c.server })
		if isComparable(c, missed) && !isListed {
			servers = append(slices.Clip(servers), c)
		}
	}
	return servers
}

// startProbes starts the probes that are due.
func (sch *Scheduler) startProbes(now time.Time) {
	for _, s := range sch.health.suspects {
		p := sch.health.beginProbe(s, sch.remotes.nodes, now)
		if p == nil {
			continue
		}
		sch.goInTerm(func(ctx context.Context, inLoop func(func())) {
			if !p.wasSick {
				sch.findFault(ctx, p)
			} else if sch.hasRecovered(ctx, p) {
				p.fault = ""
			}
			inLoop(func() { sch.handleProbe(p) })
		})
	}
}

// handleProbe records the result of a probe, and retries the queues that another node can deliver.
func (sch *Scheduler) handleProbe(p *nodeProbe) {
	if becameSick := sch.health.endProbe(p, time.Now()); becameSick {
		sch.retryFailedOn(p.node, sch.Now())
		return
	}
	for _, c := range p.reachable {
		if sch.remotes.historyOf(historyKey{queue: c.queue}).last.node == p.node {
			sch.retryEarly(c.queue, sch.Now())
		}
	}
}

// findFault compares the node of p with other nodes, and sets p.fault if it is sick. The node and the others take
// turns, so that the start or end of a shared outage is not taken for its fault. The first round ends most probes,
// because the missed servers are offline or have started since.
func (sch *Scheduler) findFault(ctx context.Context, p *nodeProbe) {
	var c comparison
	for _, conn := range p.missed {
		c.add(conn)
	}
	if !sch.compareRound(ctx, p, &c) {
		return
	}
	missed := c.missed()
	p.reachable = missed
	c.servers = slices.DeleteFunc(c.servers, func(s comparedServer) bool { return !isComparable(s.connection, missed) })
	if len(c.servers) < p.service.minServers() {
		p.confirm(missed)
		return
	}
	for _, conn := range p.withControls(c.connections(), missed)[len(c.servers):] {
		c.add(conn)
	}
	for len(c.servers) < minMissedServers { // a smarthost gets several connections, so that timeouts overlap
		c.add(missed[0])
	}
	for !c.isSick() {
		if c.isHealthy() || !sch.compareRound(ctx, p, &c) {
			return
		}
	}
	p.confirm(c.missed())
	p.fault = fmt.Sprintf("its connections to %s fail or are slow, unlike those of other nodes: %s", p.service, c.reason)
}

// confirm records that the references have reached the missed servers.
func (p *nodeProbe) confirm(missed []connection) {
	for _, c := range missed {
		c.node = p.reference(c)
		p.confirmed = append(p.confirmed, c)
	}
}

// compareRound runs one round of a comparison, and reports whether the node may still be sick.
func (sch *Scheduler) compareRound(ctx context.Context, p *nodeProbe, c *comparison) bool {
	servers := c.connections()
	own := sch.probeAll(ctx, servers, func(connection) string { return p.node })
	hasMiss := slices.ContainsFunc(own, func(r session.Reachability) bool { return !isPrompt(r) })
	if c.misses == 0 && !hasMiss {
		return false
	}
	return c.recordRound(own, sch.probeAll(ctx, servers, p.reference))
}

// hasRecovered reports whether the sick node of p makes healthyRun prompt connections in a row to any server.
func (sch *Scheduler) hasRecovered(ctx context.Context, p *nodeProbe) bool {
	servers := p.withControls(p.missed, p.missed)
	for range healthyRun {
		var prompt []connection
		for i, r := range sch.probeAll(ctx, servers, func(connection) string { return p.node }) {
			if isPrompt(r) {
				prompt = append(prompt, servers[i])
			}
		}
		servers = prompt[:min(len(prompt), minMissedServers)]
	}
	return len(servers) > 0
}

// probeAll connects to several servers concurrently, each from the node that from returns.
func (sch *Scheduler) probeAll(ctx context.Context, servers []connection, from func(connection) string) []session.Reachability {
	results := concurrent.Map(len(servers), func(i int) session.Reachability { return sch.probeFrom(ctx, from(servers[i]), servers[i]) })
	if slices.ContainsFunc(results, isReached) {
		host.Sleep(ctx, probePause) // after a cancellation, the next connections fail at once
	}
	return results
}

// probeFrom makes a node connect to the server of c. The result is zero if the node does not respond.
func (sch *Scheduler) probeFrom(ctx context.Context, node string, c connection) session.Reachability {
	if node == sch.Self.Node {
		return sch.probe(ctx, c.queue, c.server)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*probeTimeout)
	defer cancel()
	report, err := sch.Remote.Push(ctx, node, Assignment{Queue: c.queue, Cause: spool.CauseTimer, Probe: c.server}, func() {})
	if err != nil {
		return session.Reachability{}
	}
	return report.Reach
}

// probe connects from this node to a queue's server. The DNS lookup only tests the resolver. Its result is not used,
// because only the known address has passed the checks of the route.
func (sch *Scheduler) probe(ctx context.Context, q spool.QueueName, s session.Server) session.Reachability {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	start := time.Now()
	result := session.Reachability{Status: session.ReachUnreachable}
	if s.Name != "" {
		if _, _, err := sch.Host.DNS.Addrs(ctx, s.Name); err != nil {
			result.Reason = fmt.Sprintf("host %s: %s", s.Name, host.SimplifyError(err))
			return result
		}
	}
	cfg := sch.conf.Load()
	c := sch.smtpClient(cfg)
	c.ConnContext = ctx
	c.OnConnect = func() {
		result = session.Reachability{Status: session.ReachReplied, Server: s, Delay: time.Since(start)}
	}
	if sourceIP := sch.sourceIPFor(cfg, q); sourceIP != nil && s.UsesPool {
		c.Sources = sourceIP(nil).Sources()
	}
	conn, connErr := c.Connect(ctx, smtpclient.Target{Hosts: []string{s.Addr.Addr().String()}, Port: s.Addr.Port(), TLS: nexthop.TLSNone})
	if connErr == nil {
		conn.Quit()
	} else if !isReached(result) {
		result.Reason = connErr.Error()
	}
	return result
}
