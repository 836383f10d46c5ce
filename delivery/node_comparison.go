package delivery

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/delivery/session"
)

// A connection is slow if its DNS lookup and TCP handshake take at least slowConnect, and slowConnectFactor times as
// long as another node's.
const (
	slowConnect       = 3 * time.Second
	slowConnectFactor = 5
)

// A node is sick if it misses sickMisses connections, and at least one in maxConnsPerMiss, while the other nodes miss
// none. If all nodes have the same fault, that happens in less than one of 2^sickMisses comparisons.
const (
	sickMisses      = 12
	maxConnsPerMiss = 4

	// healthyRun is the number of prompt connections to one server, without a miss, that shows that a node works. It is
	// then the other servers that do not admit the node.
	healthyRun = 8
)

func isReached(r session.Reachability) bool { return r.Server.Addr.IsValid() }

func isPrompt(r session.Reachability) bool { return isReached(r) && r.Delay < slowConnect }

// isWorse reports whether a has failed or was slow, in comparison with the connection b to the same server.
func isWorse(a, b session.Reachability) bool {
	if !isReached(a) {
		return isReached(b)
	}
	return isReached(b) && a.Delay >= max(slowConnect, slowConnectFactor*b.Delay)
}

// comparison compares a node with other nodes, in rounds in which both connect once to each server. It does no I/O.
type comparison struct {
	servers []comparedServer
	conns   int
	misses  int
	reason  string // for the latest miss
}

type comparedServer struct {
	connection
	conns, misses int
}

func (c *comparison) add(conn connection) {
	c.servers = append(c.servers, comparedServer{connection: conn})
}

// connections returns the servers of the next round.
func (c *comparison) connections() (out []connection) {
	for _, s := range c.servers {
		out = append(out, s.connection)
	}
	return out
}

// missed returns the servers that the node has missed.
func (c *comparison) missed() (out []connection) {
	for _, s := range c.servers {
		if s.misses > 0 {
			out = append(out, s.connection)
		}
	}
	return out
}

// recordRound adds the results of a round, and drops the servers that were offline from the start. It returns false if
// the round shows that the other nodes do no better, or if a node has not responded.
func (c *comparison) recordRound(own, others []session.Reachability) bool {
	for i := range c.servers {
		s := &c.servers[i]
		hasResults := own[i].Status != session.ReachNotTried && others[i].Status != session.ReachNotTried
		isOffline := !isReached(own[i]) && !isReached(others[i])
		switch {
		case !hasResults, isWorse(others[i], own[i]), isOffline && s.conns > 0:
			return false
		case isOffline:
			continue
		}
		s.conns++
		c.conns++
		if isWorse(own[i], others[i]) {
			s.misses++
			c.misses++
			c.reason = describeMiss(own[i])
		}
	}
	c.servers = slices.DeleteFunc(c.servers, func(s comparedServer) bool { return s.conns == 0 })
	return true
}

func describeMiss(r session.Reachability) string {
	if isReached(r) {
		return fmt.Sprintf("the connection to %s took %s", r.Server.Addr, r.Delay.Round(time.Second))
	}
	return r.Reason
}

func (c *comparison) isHealthy() bool {
	hasRun := slices.ContainsFunc(c.servers, func(s comparedServer) bool { return s.misses == 0 && s.conns >= healthyRun })
	return hasRun || c.misses == 0 || c.conns > maxConnsPerMiss*c.misses
}

func (c *comparison) isSick() bool {
	return c.misses >= sickMisses && len(c.missed()) == len(c.servers)
}

// isComparable reports whether the server of c depends on everything that one of the missed servers does.
func isComparable(c connection, missed []connection) bool {
	return slices.ContainsFunc(missed, func(m connection) bool { return c.needs().includes(m.needs()) })
}
