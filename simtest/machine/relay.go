package machine

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// This file generates and models mail that customers relay, and the servers that may send it.

// relayGenerator generates commands for outbound mail: sending servers, limits, credentials, keys and forwards.
type relayGenerator struct {
	*environment
	base     *baseModel
	spool    *spoolModel
	dkim     *dkimModel
	forwards *forwardModel
	clients  *relayClientModel
	node     *replica
}

// enqueueCommand wraps a message in a randomly chosen enqueue command, as proposed by current or older nodes.
func (g *relayGenerator) enqueueCommand(a spool.EnqueueFiltered, body []byte) proposal {
	hasSender := slices.ContainsFunc(a.Copies, func(c spool.Copy) bool { return c.Sender != nil })
	if g.rng.IntN(3) == 0 && !hasSender {
		return proposal{machine.EnqueueFiltered{Message: a}, body}
	}
	c := machine.EnqueueRelayed{Message: a}
	if g.rng.IntN(2) == 0 {
		c.Submission = g.submission(&a)
	}
	if g.rng.IntN(4) == 0 {
		return g.pickupCommand(c, body)
	}
	p := g.messageProposal(intake.Message{Source: intake.Report, Mail: a, Submission: c.Submission}, body)
	if _, isCurrent := p.payload.(intake.Message); isCurrent && c.Submission != nil && g.spool.protocol >= relay.SpamRunVersion {
		// So few recipients never make a spam run, which the model lacks.
		c.Submission.NewMail = &relay.NewMail{Recipients: relay.CorrespondentID(g.rng.IntN(8)), Spam: pick(g.rng, nil, []byte("text"))}
	}
	return p
}

// miscCommand generates a command from one of the smaller generators, most of which concern outbound mail.
func (sim *simulation) miscCommand() proposal {
	return pick(sim.rng,
		sim.relayGen.serverCommand,
		sim.relayGen.registrationCommand,
		sim.filterGen.ldapCommand, sim.filterGen.ldapCommand,
		sim.relayGen.forwardCommand,
		sim.relayGen.credentialCommand,
		sim.relayGen.dkimCommand,
		sim.relayGen.recordListings,
		sim.relayGen.recordSPFStatus,
		sim.delivery.deliveryRequest,
		sim.spoolGen.warnDelayed,
		sim.spoolGen.lifetimeCommand, sim.spoolGen.lifetimeCommand,
		sim.relayGen.reputationCommand,
		sim.relayGen.failureCommand,
		sim.relayGen.complaintCommand,
		sim.relayGen.burstAlarm,
		sim.relayGen.expireRelay,
		sim.accountGen.userCommand, sim.accountGen.userCommand,
		sim.noticeGen.announcementCommand,
		sim.noticeGen.dnsWatchCommand,
	)()
}

// serverCommand generates a command that registers or removes a customer's sending server.
func (g *relayGenerator) serverCommand() proposal {
	login, name := pick(g.rng, logins...), pick(g.rng, "198.51.100.1", "198.51.100.2", "office", "no name")
	if g.rng.IntN(3) == 0 {
		known := g.pickServer(relay.Client{Login: login, Server: name})
		return proposal{payload: relay.RemoveServer{Login: known.Login, Name: known.Server, By: "op"}}
	}
	return proposal{payload: relay.PutServer{Login: login, Name: name, MaxServers: pick(g.rng, 1, 3), By: "op"}}
}

// pickServer usually returns a registered server if there is one, and otherwise fallback.
func (g *relayGenerator) pickServer(fallback relay.Client) relay.Client {
	for _, login := range logins {
		for _, name := range []string{"198.51.100.1", "198.51.100.2", "office"} {
			if c := (relay.Client{Login: login, Server: name}); g.clients.servers[c] && g.rng.IntN(3) > 0 {
				return c
			}
		}
	}
	return fallback
}

// serverSet is the set of registered sending servers, keyed by account and name.
type serverSet map[relay.Client]bool

// relayClientModel predicts the customers' sending servers, their credentials and their blocklist entries.
type relayClientModel struct {
	*baseModel
	spool *spoolModel

	servers  serverSet
	requests map[relay.Client]serverRequest
	secrets  secretMap
	listings map[relay.Client]listing // DNSBL status of each server
}

func newRelayClientModel(base *baseModel, spoolState *spoolModel) *relayClientModel {
	return &relayClientModel{
		baseModel: base,
		spool:     spoolState,
		servers:   serverSet{},
		requests:  map[relay.Client]serverRequest{},
		secrets:   secretMap{},
		listings:  map[relay.Client]listing{},
	}
}

func (m *relayClientModel) putServer(c relay.PutServer, err error) {
	client, count, nameTaken := relay.Client{Login: c.Login, Server: c.Name}, 0, false
	for s := range m.servers {
		if s.Login == c.Login {
			count++
		}
		nameTaken = nameTaken || s.Server == c.Name && s.Login != c.Login && c.Name != "office"
	}
	_, known := m.accounts[c.Login]
	switch {
	case !known:
		expectErr(err, true, mail.NotFound)
	case c.Name == "no name":
		expectErr(err, true, mail.Invalid)
	case !m.servers[client] && count >= c.MaxServers:
		expectErr(err, true, mail.Limit)
	case nameTaken:
		expectErr(err, true, mail.Exists)
	default:
		expectErr(err, false, 0)
		m.servers[client] = true
		delete(m.requests, client)
	}
}

func (m *relayClientModel) removeServer(c relay.RemoveServer, err error) {
	client := relay.Client{Login: c.Login, Server: c.Name}
	switch {
	case c.Name == "no name":
		expectErr(err, true, mail.Invalid)
	case !m.servers[client]:
		expectErr(err, true, mail.NotFound)
	default:
		expectErr(err, false, 0)
		delete(m.servers, client)
		m.secrets.removeIf(func(s relay.Client) bool { return s == client })
		delete(m.listings, client)
	}
}

// removeAccount deletes the servers of a removed account.
func (s serverSet) removeAccount(login mail.Login) {
	for c := range s {
		if c.Login == login {
			delete(s, c)
		}
	}
}

// serverRequest is the model of a registration.Request.
type serverRequest struct {
	code        string
	codeExpires mail.Time
	refused     bool
}

// registrationCommand generates a command that adds or removes a customer's server, or completes a request.
func (g *relayGenerator) registrationCommand() proposal {
	client := relay.Client{Login: pick(g.rng, logins...), Server: pick(g.rng, "198.51.100.1", "198.51.100.2")}
	for _, login := range logins {
		if c := (relay.Client{Login: login, Server: client.Server}); g.clients.requests[c].code != "" && g.rng.IntN(4) > 0 {
			client = c
		}
	}
	login, address, code, limit := client.Login, netip.MustParseAddr(client.Server), pick(g.rng, "a", "a", "a", "b"), pick(g.rng, 1, 3, 3)
	body := fmt.Appendf(nil, "a server notice %d", g.seq)
	notice := spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: "out/x.example", To: []mail.Recipient{{Address: "admin@x.example"}}}}}
	_, requested := g.clients.requests[client]
	switch n := g.rng.IntN(8); {
	case n == 0:
		return proposal{payload: machine.AddServer{Add: registration.Add{Login: login, Name: "office", MaxServers: limit, By: "op"}, Hash: "$1$added"}}
	case n == 1:
		known := g.pickServer(client)
		return proposal{payload: registration.Remove{Server: relay.RemoveServer{Login: known.Login, Name: known.Server, By: "op"}}}
	case n == 2 || !requested && n < 7:
		return proposal{machine.AddServer{Add: registration.Add{Login: login, Name: client.Server, MaxServers: limit, By: "op", Code: code}, Notice: notice}, body}
	case n == 3:
		return proposal{payload: registration.Withdraw{Login: login, Address: address, By: "op"}}
	case n < 6:
		return proposal{machine.DecideServer{Decide: registration.Decide{Login: login, Address: address, Approve: n == 4, Reason: "checked", MaxServers: limit, By: "op"}, Notice: notice}, body}
	}
	return proposal{machine.VerifyServer{Verify: registration.Verify{Login: login, Address: address, Code: code, MaxServers: limit}, Notice: notice}, body}
}

// applyRegistration checks that a command succeeds only when it may. It does not predict refusals, which also depend
// on reputations and abuse cases.
func (m *relayClientModel) applyRegistration(index uint64, p proposal, r machine.Reply) {
	if r.Err != nil {
		return
	}
	var notice *spool.Enqueue
	switch c := p.payload.(type) {
	case machine.AddServer:
		client := relay.Client{Login: c.Add.Login, Server: c.Add.Name}
		if c.Hash != "" {
			m.putServer(relay.PutServer{Login: client.Login, Name: client.Server, MaxServers: c.Add.MaxServers}, nil)
			m.secrets[client] = c.Hash
		} else if !m.servers[client] {
			if q, exists := m.requests[client]; !exists || q.refused { // a refusal expires
				notice = &c.Notice
			}
			m.requests[client] = serverRequest{code: c.Add.Code, codeExpires: m.now.Add(registration.CodeTTL)}
		}
	case machine.VerifyServer:
		client := m.mustHaveRequest(c.Verify.Login, c.Verify.Address)
		if q := m.requests[client]; q.code != c.Verify.Code || m.now >= q.codeExpires {
			fail(0, "%s was registered with a wrong or expired code", client)
		}
		m.putServer(relay.PutServer{Login: client.Login, Name: client.Server, MaxServers: c.Verify.MaxServers}, nil)
		notice = &c.Notice
	case machine.DecideServer:
		client := m.mustHaveRequest(c.Decide.Login, c.Decide.Address)
		if m.requests[client] = (serverRequest{refused: true}); c.Decide.Approve {
			m.putServer(relay.PutServer{Login: client.Login, Name: client.Server, MaxServers: c.Decide.MaxServers}, nil)
		}
		notice = &c.Notice
	case registration.Withdraw:
		delete(m.requests, m.mustHaveRequest(c.Login, c.Address))
	case registration.Remove:
		m.removeServer(c.Server, nil)
	}
	if notice != nil {
		m.spool.ignoreQuota = true
		m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: *notice}, p.body, r)
		m.spool.ignoreQuota = false
	}
}

func (m *relayClientModel) mustHaveRequest(login mail.Login, a netip.Addr) relay.Client {
	client := relay.Client{Login: login, Server: a.String()}
	if _, exists := m.requests[client]; !exists {
		fail(0, "a command succeeded for %s, which has no request", client)
	}
	return client
}

// removeRequests deletes the requests of a removed account.
func (m *relayClientModel) removeRequests(login mail.Login) {
	maps.DeleteFunc(m.requests, func(c relay.Client, _ serverRequest) bool { return c.Login == login })
}
