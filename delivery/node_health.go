package delivery

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/lru"
	"bsmtpd/spool"
)

const (
	minMissedServers = 3                // on one port that a node must have missed before it can be sick
	maxMissedServers = 8                // that are kept for one node and port
	maxLaterSuccess  = 9                // prompt connections of a node after which it is no longer charged with a miss
	maxHealthStates  = 1000             // pairs of a node and a service
	probeInterval    = 30 * time.Second // minimum time between the probes of one node and service
	faultExpiry      = time.Hour        // without a connection of any node to the service, which may have been replaced
	electionGrace    = time.Minute      // allowed for a re-election, and then for the other nodes to connect
)

// nodeHealth finds the sick nodes, whose connections to a service fail or are slow much more often than those of other
// nodes. Deliveries alone cannot show that, because a server that starts late also fails for one node and then works
// for the next. They only select the servers for a probe; see node_probe.go.
//
// Except for the atomic fields, only the leader's scheduler loop uses it.
type nodeHealth struct {
	log      *slog.Logger
	states   map[healthKey]*healthState
	suspects []*healthState                    // those that need a probe
	faults   atomic.Pointer[map[string]string] // of the sick nodes; replaced at each change

	history   atomic.Pointer[lru.Cache[historyKey, queueHistory]] // remoteSessions.history, for FailedNode
	termStart time.Time
}

// service is a class of servers on which nodes are compared: one smarthost, or all other servers on one port.
type service struct {
	port      uint16
	smarthost string
}

func serviceOf(s session.Server) service { return service{s.Addr.Port(), s.Smarthost} }

func (s service) String() string {
	if s.smarthost != "" {
		return "the smarthost " + s.smarthost
	}
	return fmt.Sprint("port ", s.port)
}

// minServers returns how many servers a node must miss. A single customer's firewall may admit only some nodes.
func (s service) minServers() int {
	if s.smarthost != "" {
		return 1
	}
	return minMissedServers
}

// connection identifies the server of a queue, and a node that has reached it.
type connection struct {
	node   string // empty if none is known
	queue  spool.QueueName
	server session.Server
}

// needs is a set of things that a connection depends on. A connection to a fixed or private address does not show that
// the resolver or the uplink works.
type needs uint8

const (
	needsDNS    needs = 1
	needsUplink needs = 2
	needsAll          = needsDNS | needsUplink
)

func (n needs) includes(o needs) bool { return n&o == o }

func (c connection) needs() (n needs) {
	if c.server.Name != "" {
		n |= needsDNS
	}
	if ip := c.server.Addr.Addr(); ip.IsGlobalUnicast() && !ip.IsPrivate() {
		n |= needsUplink
	}
	return n
}

type healthKey struct {
	node    string // empty for the state that only has the latest connections of all nodes
	service service
}

// healthState is the evidence about one node's connections to one service.
type healthState struct {
	healthKey
	latest [needsAll + 1]connection // its prompt connections, by their needs
	missed []miss                   // oldest first
	fault  string                   // why the node is sick, or empty
	usedAt time.Time                // of any node's last connection; only in the state without a node

	isProbing bool
	probes    int // started so far
	probedAt  time.Time
}

// miss is a server that a node has failed to reach, or has reached slowly.
type miss struct {
	connection
	laterSuccess int // the node's prompt connections since
}

// isSuspect reports whether the node needs a probe. Remote servers are rarely offline, so each of them gets one.
func (s *healthState) isSuspect() bool {
	isNewRemote := func(m miss) bool { return m.node == "" && m.queue.IsOutbound() }
	return s.fault != "" || len(s.missed) >= s.service.minServers() || slices.ContainsFunc(s.missed, isNewRemote)
}

// SickNodes returns the fault of each node that cannot connect to the servers that other nodes reach. Only the leader
// has any. The caller must not modify the result.
func (sch *Scheduler) SickNodes() map[string]string {
	faults := sch.health.faults.Load()
	if faults == nil || !isLeaderTerm(sch.requestedTerm.Load()) {
		return nil
	}
	return *faults
}

// isSickFor reports whether a node has a fault with a service.
func (nh *nodeHealth) isSickFor(node string, s service) bool {
	state := nh.states[healthKey{node, s}]
	return state != nil && state.fault != ""
}

// beginTerm discards the evidence, unless this node was the leader within electionGrace.
func (nh *nodeHealth) beginTerm(log *slog.Logger, wasLeader bool, now time.Time) {
	isStale := !wasLeader && now.Sub(nh.termStart) > electionGrace
	if isStale || nh.states == nil {
		nh.states = map[healthKey]*healthState{}
		nh.suspects = nil
		nh.faults.Store(nil)
	}
	for _, s := range nh.states {
		s.isProbing = false // the end of a term cancels its probes
	}
	nh.log = log
	nh.termStart = now
}

// stateOf returns the state of a node and a service. Beyond maxHealthStates, changes to the result have no effect.
func (nh *nodeHealth) stateOf(node string, s service) *healthState {
	key := healthKey{node, s}
	state := nh.states[key]
	if state == nil {
		state = &healthState{healthKey: key}
	}
	if len(nh.states) < maxHealthStates {
		nh.states[key] = state
	}
	return state
}

// recordSuccess records the prompt connection c.
func (nh *nodeHealth) recordSuccess(c connection, now time.Time) {
	all := nh.stateOf("", serviceOf(c.server))
	all.latest[c.needs()] = c
	all.usedAt = now
	s := nh.stateOf(c.node, serviceOf(c.server))
	s.latest[c.needs()] = c
	if s.fault != "" { // only a probe ends a fault, and it needs the servers
		return
	}
	for i := range s.missed {
		if c.needs().includes(s.missed[i].needs()) {
			s.missed[i].laterSuccess++
		}
	}
	s.missed = slices.DeleteFunc(s.missed, func(m miss) bool { return m.laterSuccess > maxLaterSuccess })
}

// displacedBy returns the index of the miss that c replaces, or -1. A server counts once for each of its
// queues, but only up to minMissedServers, which limits a probe's connections to it. Servers that another node has
// reached are kept in preference to the others, most of which are offline.
func (s *healthState) displacedBy(c connection) int {
	var sameServer []int
	for i, m := range s.missed {
		if m.queue == c.queue {
			return i
		}
		if m.server.Addr == c.server.Addr {
			sameServer = append(sameServer, i)
		}
	}
	switch {
	case len(sameServer) >= minMissedServers:
		return sameServer[0]
	case len(s.missed) >= maxMissedServers:
		return max(0, slices.IndexFunc(s.missed, func(m miss) bool { return m.node == "" }))
	}
	return -1
}

// recordMiss charges a node with the server of c.
func (nh *nodeHealth) recordMiss(node string, c connection) {
	s := nh.stateOf(node, serviceOf(c.server))
	isTracked := nh.states[s.healthKey] == s
	if s.fault != "" || !isTracked {
		return
	}
	if i := s.displacedBy(c); i >= 0 {
		if c.node == "" && s.missed[i].node != "" {
			return
		}
		s.missed = slices.Delete(s.missed, i, i+1)
	}
	s.missed = append(s.missed, miss{connection: c})
	if s.isSuspect() && !slices.Contains(nh.suspects, s) {
		nh.suspects = append(nh.suspects, s)
	}
}

// setFault makes a node sick for a service, or healthy if fault is empty.
func (nh *nodeHealth) setFault(changed *healthState, fault string) {
	changed.fault = fault
	if fault == "" {
		changed.missed = nil
	}
	faults := map[string]string{}
	for _, s := range nh.suspects {
		if s.fault != "" {
			faults[s.node] = strings.TrimPrefix(faults[s.node]+"; "+s.fault, "; ")
		}
	}
	nh.faults.Store(&faults)
}

// markSick sets the field sickFor of the nodes, for the services that another of the available nodes can take over. It
// forgets removed nodes and unused services.
func (nh *nodeHealth) markSick(nodes []nodeLoad, available []string, now time.Time) {
	nh.suspects = slices.DeleteFunc(nh.suspects, func(s *healthState) bool { return !s.isSuspect() && !s.isProbing })
	for _, s := range nh.suspects {
		i := slices.IndexFunc(nodes, func(n nodeLoad) bool { return n.name == s.node })
		isRemoved := i < 0 && now.Sub(nh.termStart) > electionGrace
		isUnused := s.fault != "" && now.Sub(nh.stateOf("", s.service).usedAt) > faultExpiry
		hasHealthy := slices.ContainsFunc(available, func(node string) bool { return !nh.isSickFor(node, s.service) })
		switch {
		case isRemoved, isUnused:
			nh.setFault(s, "")
		case i >= 0 && s.fault != "" && hasHealthy:
			nodes[i].sickFor = append(nodes[i].sickFor, s.service)
		}
	}
}

// nextProbeAt returns the earlier of limit and the next time at which a probe becomes due.
func (nh *nodeHealth) nextProbeAt(limit time.Time) time.Time {
	for _, s := range nh.suspects {
		if due := s.probedAt.Add(probeInterval); time.Until(due) > 0 {
			limit = earlier(limit, due)
		}
	}
	return limit
}

// beginProbe returns the probe that a suspect needs now, or nil.
func (nh *nodeHealth) beginProbe(s *healthState, nodes []nodeLoad, now time.Time) *nodeProbe {
	if !s.isSuspect() || s.isProbing || now.Sub(s.probedAt) < probeInterval {
		return nil
	}
	p := &nodeProbe{healthKey: s.healthKey, wasSick: s.fault != "", fault: s.fault}
	for _, n := range nodes {
		if n.usable && n.name != s.node && !nh.isSickFor(n.name, s.service) {
			p.references = append(p.references, n.name)
		}
	}
	if len(p.references) == 0 && s.fault == "" {
		return nil
	}
	p.turn = s.probes
	s.probes++
	s.isProbing = true
	s.probedAt = now
	for _, m := range s.missed {
		p.missed = append(p.missed, m.connection)
	}
	for _, c := range slices.Concat(s.latest[:], nh.stateOf("", s.service).latest[:]) {
		if c.node != "" {
			p.controls = append(p.controls, c)
		}
	}
	return p
}

// endProbe records the result of a probe.
func (nh *nodeHealth) endProbe(p *nodeProbe, now time.Time) (becameSick bool) {
	s := nh.stateOf(p.node, p.service)
	s.isProbing = false
	if p.wasSick {
		if p.fault == "" && s.fault != "" {
			nh.log.Info("a node can connect to servers again and gets deliveries", "peer", s.node, "service", s.service)
			nh.setFault(s, "")
		}
		return false
	}
	s.missed = slices.DeleteFunc(s.missed, func(m miss) bool { return slices.Contains(p.missed, m.connection) })
	for _, c := range p.confirmed {
		nh.recordMiss(s.node, c)
	}
	if p.fault == "" {
		return false
	}
	nh.log.Warn("a node loses its deliveries until it can connect to servers again; check its uplink, firewall and DNS resolver",
		"peer", s.node, "fault", p.fault)
	nh.stateOf("", s.service).usedAt = now
	nh.setFault(s, p.fault)
	return true
}
