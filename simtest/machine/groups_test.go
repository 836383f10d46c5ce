package machine

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
	"bsmtpd/test/tier"
)

// TestRandomGroups changes a domain's mailboxes, groups and address routes at random, and sends mail through the real
// resolver. Exactly the predicted recipients get each message, user mailboxes once, and each other member is bounced or
// recorded as skipped.
func TestRandomGroups(t *testing.T) {
	tier.NoRace(t)
	for _, s := range seeds(tier.Seeds[uint64](6, 12, 200)) {
		t.Run(fmt.Sprint("seed ", s), func(t *testing.T) {
			defer func() {
				if r := recover(); r != nil {
					t.Error(r)
				}
			}()
			runGroups(s)
		})
	}
}

// unfinalizedGroupEntries is the number of entries at the start of the log whose protocol version predates large groups.
const unfinalizedGroupEntries = 40

// groupSimulation is one run of TestRandomGroups. It implements recipient.Forwards.
type groupSimulation struct {
	rng   *rand.Rand
	node  *replica
	log   [][]byte
	model groupModel

	sentNotKept bool // fullUser was notified that her copies are no longer kept
}

// runGroups runs one simulation and returns its log.
func runGroups(seed uint64) [][]byte {
	sim := &groupSimulation{rng: rand.New(rand.NewPCG(seed, 8)), node: newReplica("node", newMemStore(), nil)}
	sim.model = groupModel{users: map[string]userState{}, forwards: map[string]relay.PutForward{},
		lost: map[string]map[mail.Address]int{}, generation: map[string]int{}}
	sim.putAccount(directory.Account{Login: school})
	sim.changeDomain()
	for range stepsPerRun {
		pick(sim.rng, sim.changeDomain, sim.changeUser, sim.changeUser, sim.changeUserForward, sim.changeGroup, sim.changeGroup,
			sim.send, sim.send, sim.send)()
		if sim.rng.IntN(30) == 0 {
			sim.crash()
		}
	}
	sim.node.checkDeclared()
	_, err := sim.node.spool().Verify(func(f spool.Inconsistency) { fail(0, "%s", f.Text) }, nil, machine.BodyRefs(sim.node.store))
	must(err)
	_, err = sim.directory().CheckMailboxes(func(fault string) { fail(0, "%s", fault) })
	must(err)
	return sim.log
}

func (sim *groupSimulation) directory() directory.Reader { return directory.Reader{R: sim.node.store} }

func (sim *groupSimulation) Expand(to mail.Address, d directory.Destination) (*relay.Expansion, error) {
	return relay.Reader{R: sim.node.store}.Expand(sim.directory(), to, d)
}

func (sim *groupSimulation) ReverseSRS(mail.Address) (mail.Address, error) { return "", nil }

func (sim *groupSimulation) isFinalized() bool { return len(sim.log) >= unfinalizedGroupEntries }

// now returns the time of the next entry.
func (sim *groupSimulation) now() mail.Time {
	return epoch.Add(time.Duration(len(sim.log)) * time.Second)
}

func (sim *groupSimulation) submit(payload any, body []byte) machine.Reply {
	entry := encodeEntry(sim.now(), proposal{payload, body})
	if !sim.isFinalized() {
		entry[0] = relay.LargeGroupVersion - 1
	}
	sim.log = append(sim.log, entry)
	replies, _ := sim.node.apply(uint64(len(sim.log)), entry)
	return replies[0]
}

// crash checks that replaying the log after a power failure gives the same state.
func (sim *groupSimulation) crash() {
	before := sim.node.hash()
	sim.node.crash(sim.rng)
	for i, entry := range sim.log {
		sim.node.apply(uint64(i+1), entry)
	}
	if sim.node.hash() != before {
		fail(7, "the state differs after replaying %d entries", len(sim.log))
	}
	sim.node.flush()
}

func (sim *groupSimulation) putAccount(a directory.Account) {
	c := directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}
	must(mustResult[[]directory.PutResult](sim.submit(c, nil))[0].Err())
}

func (sim *groupSimulation) changeDomain() {
	m := &sim.model
	m.kind = pick(sim.rng, directory.KindPush, directory.KindMailbox, directory.KindCatchAll)
	m.routed = routeNames[:sim.rng.IntN(len(routeNames)+1)]
	d := directory.Domain{Name: schoolDomain, Login: school, Kind: m.kind}
	if len(m.routed) > 0 {
		d.AddressRoutes = []directory.AddressRoute{{Addresses: m.routed}}
		d.AddressRoutes[0].Route.Host = "devices.example"
	}
	c := directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: d, IfVersion: directory.AnyVersion}}}
	must(mustResult[[]directory.PutResult](sim.submit(c, nil))[0].Err())
}

// changeUser adds, disables, enables, removes, recovers or replaces a mailbox.
func (sim *groupSimulation) changeUser() {
	name := pick(sim.rng, userNames...)
	a := directory.Account{Login: mail.Login(name), Owner: school, Quota: 1 << 20}
	a.MailAddresses = []mail.Address{atSchool(name), atSchool(aliasPrefix + name)}
	if name == fullUser {
		a.Quota = 1
	}
	if sim.model.users[name] == userRemoved && sim.rng.IntN(2) == 0 {
		must(sim.submit(directory.RemoveAccount{Login: a.Login, By: "op", Purge: true}, nil).Err)
		delete(sim.model.forwards, name)
		sim.model.generation[name]++
		sim.sentNotKept = sim.sentNotKept && name != fullUser
	}
	state := userActive
	if sim.model.users[name] == userActive {
		state = pick(sim.rng, userActive, userDisabled, userRemoved)
	}
	switch state {
	case userDisabled:
		a.Inactive = "has left"
	case userRemoved:
		a.Removed = 1
		if sim.isFinalized() {
			sim.model.recordRemoval(name)
		}
	}
	sim.putAccount(a)
	sim.model.users[name] = state
}

// changeUserForward forwards a user's mail to a remote address or, to avoid loops, to an earlier user.
func (sim *groupSimulation) changeUserForward() {
	i := sim.rng.IntN(len(userNames))
	name := userNames[i]
	if sim.model.users[name] != userActive {
		return
	}
	to := mail.Address("home." + name + "@x.example")
	if i > 0 && sim.rng.IntN(2) == 0 {
		to = atSchool(pick(sim.rng, userNames[:i]...))
	}
	keep := sim.rng.IntN(2) == 0
	sim.changeForward(relay.PutForward{Login: mail.Login(name), From: atSchool(name), To: []mail.Address{to}, KeepCopy: keep})
}

func (sim *groupSimulation) changeGroup() {
	c := relay.PutForward{Login: school, From: atSchool(pick(sim.rng, groupNames...))}
	for range pick(sim.rng, 1, 2, 3, 5, relay.MaxForwardTargets+1) {
		other := atSchool(pick(sim.rng, slices.Concat(groupNames, routeNames, []string{"postmaster"})...))
		c.To = append(c.To, pick(sim.rng, sim.userAddress(), sim.userAddress(), other))
	}
	if sim.rng.IntN(4) == 0 {
		c.To = append(c.To, "guest@y.example")
	} else if sim.isFinalized() && sim.rng.IntN(2) == 0 {
		c.Group = &relay.GroupOptions{ByProvider: true}
	}
	sim.changeForward(c)
}

func (sim *groupSimulation) userAddress() mail.Address {
	return atSchool(pick(sim.rng, "", aliasPrefix) + pick(sim.rng, userNames...))
}

// changeForward proposes c, or the removal of the forward that it would replace.
func (sim *groupSimulation) changeForward(c relay.PutForward) {
	name := c.From.Local()
	_, exists := sim.model.forwards[name]
	if exists && sim.rng.IntN(3) == 0 {
		must(sim.submit(relay.RemoveForward{Login: c.Login, From: c.From, By: "op"}, nil).Err)
		delete(sim.model.forwards, name)
		return
	}
	c.MaxForwards = len(groupNames)
	var resume []mail.Address
	if sim.isFinalized() {
		resume = c.To[:sim.rng.IntN(2)]
		if err := c.Bind(sim.directory(), sim.now(), resume...); !sim.model.includes(c.To, c.From) {
			must(err)
		}
	}
	isTooLarge := len(c.To) > relay.MaxForwardTargets && !sim.isFinalized()
	switch err := sim.submit(c, nil).Err; {
	case isTooLarge:
		expectErr(err, true, mail.Invalid)
	case sim.model.includes(c.To, c.From):
		expectErr(err, true, mail.Conflict)
	default:
		must(err)
		sim.model.putForward(name, c, resume)
	}
}

// groupMessage is a message with the model's predictions.
type groupMessage struct {
	intake.Message
	quarantined bool                               // most RCPT addresses are, for the users, who then release it
	to          map[spool.QueueName][]mail.Address // the final recipients
	rcpts       map[spool.QueueName][]mail.Address // the RCPT addresses that lead to them
	skipped     []mail.Address
}

// send sends one message to some groups and users, and checks the outcome.
func (sim *groupSimulation) send() {
	if !sim.isFinalized() { // this build sends no mail at the older protocol version
		return
	}
	m := &groupMessage{to: map[spool.QueueName][]mail.Address{}, rcpts: map[spool.QueueName][]mail.Address{}}
	m.quarantined = sim.model.users[fullUser] != userActive && sim.rng.IntN(3) == 0
	for range 1 + sim.rng.IntN(4) {
		rcpt := pick(sim.rng, sim.userAddress(), atSchool(pick(sim.rng, groupNames...)))
		if sim.model.users[strings.TrimPrefix(rcpt.Local(), aliasPrefix)] != userRemoved { // a catch-all takes such direct mail
			sim.addRecipient(m, rcpt)
		}
	}
	if len(m.to) == 0 {
		return
	}
	body := []byte("Subject: meeting\r\n\r\n")
	m.Mail.Enqueue.Envelope.From = "sender@world.example"
	m.Mail.Authenticated = sim.rng.IntN(4) == 0
	m.Mail.Enqueue.Size = int64(len(body))
	id := mustResult[spool.EnqueueResult](sim.submit(m.Message, body)).ID
	bounced := m.to[spool.MailboxQueue(fullUser)]
	delete(m.to, spool.MailboxQueue(fullUser))
	if (id != 0) != (len(m.to) > 0) {
		fail(0, "a message for %v got the ID %s", m.to, id)
	}
	if id != 0 {
		sim.release(m, id)
		sim.checkCopies(m, id)
		sim.checkBounces(m, bounced)
		sim.checkSkipped(m, id)
	}
}

func (sim *groupSimulation) addRecipient(m *groupMessage, rcpt mail.Address) {
	final, skipped := sim.model.resolve(rcpt)
	res, err := recipient.Resolver{Directory: sim.directory(), Forwards: sim}.Resolve(rcpt)
	must(err)
	accepted := res.Exists() && !res.IsDisabled()
	if accepted != (len(final) > 0) {
		fail(0, "%s leads to %v; accepted: %v", rcpt, final, accepted)
	}
	if !accepted {
		return
	}
	for _, f := range final {
		m.to[f.queue] = append(m.to[f.queue], f.to)
		m.rcpts[f.queue] = append(m.rcpts[f.queue], rcpt)
	}
	quarantined := m.quarantined && sim.rng.IntN(4) > 0
	for _, d := range res.Deliveries(mail.Recipient{Original: pick(sim.rng, "", "rfc822;forged@world.example")}) {
		var c spool.Copy
		if d.Queue.IsOutbound() {
			c.PrependHeaders = "Delivered-To: " + string(rcpt) + "\r\n"
			c.Sender = res.Sender()
		} else if quarantined && d.Destination.User != nil {
			d.Queue = spool.QuarantineQueue(d.Queue.Login())
			c.QuarantineLimit = 1 << 20
		}
		m.Mail.Enqueue.Targets, m.Mail.Copies = d.AddWithCopy(m.Mail.Enqueue.Targets, m.Mail.Copies, c)
	}
	if res.Expansion == nil {
		return
	}
	record := res.Record()
	m.skipped = append(m.skipped, skipped...)
	m.History.Forwards = append(m.History.Forwards, record)
}

// release releases the quarantined copies of a message, for all addresses at once or for one at a time.
func (sim *groupSimulation) release(m *groupMessage, id mail.ID) {
	for _, t := range m.Mail.Enqueue.Targets {
		if !t.Queue.IsQuarantine() {
			continue
		}
		for to := range slices.Chunk(t.To, pick(sim.rng, 1, len(t.To))) {
			item := spool.ReleaseItem{Item: spool.Item{Queue: t.Queue, ID: id}}
			item.Targets = []spool.Target{{Queue: spool.MailboxQueue(t.Queue.Login()), To: to}}
			must(sim.submit(spool.ReleaseQuarantine{Items: []spool.ReleaseItem{item}, By: "op"}, nil).Err)
		}
	}
}

func (sim *groupSimulation) checkCopies(m *groupMessage, id mail.ID) {
	var err error
	for q := range sim.node.spool().Queues("", &err) {
		var stored spool.Message
		var got []mail.Address
		var err error
		for stored = range sim.node.spool().Messages(q.Name, id-1, &err) { // further outbound copies have later IDs
			got = append(got, stored.VisibleRecipients()...)
		}
		must(err)
		want := m.to[q.Name]
		delete(m.to, q.Name)
		isUser := slices.Contains(userNames, string(q.Name.Login()))
		switch {
		case !isUser || len(want) == 0:
			expectAddresses(string(q.Name), got, want)
			if stored.OriginalTo != "" {
				fail(0, "the message in %s has the original recipient %s", q.Name, stored.OriginalTo)
			}
		case len(got) != 1 || !slices.Contains(want, got[0]):
			fail(0, "%s has copies for %v, want one of %v", q.Name, got, want)
		case !slices.Contains(m.rcpts[q.Name], cmp.Or(stored.OriginalTo, got[0])):
			fail(0, "the copy for %s has the original recipient %q, want one of %v", got[0], stored.OriginalTo, m.rcpts[q.Name])
		}
	}
	must(err)
	if len(m.to) > 0 {
		fail(0, "no copies for %v", m.to)
	}
}

func (sim *groupSimulation) checkSkipped(m *groupMessage, id mail.ID) {
	entries, err := history.Reader{R: sim.node.store}.Lookup(history.AttemptID{ID: id}, "")
	must(err)
	var got []mail.Address
	for _, entry := range entries {
		for _, e := range entry.Events {
			if e.Kind == history.Skipped {
				got = append(got, e.To...)
			}
		}
	}
	for _, to := range m.omittedCopies() {
		m.skipped = append(m.skipped, to.Address)
	}
	expectAddresses("skipped", got, m.skipped)
}

// expectAddresses compares two sets of addresses.
func expectAddresses(what string, got, want []mail.Address) {
	got = slices.Compact(slices.Sorted(slices.Values(got)))
	want = slices.Compact(slices.Sorted(slices.Values(want)))
	if !slices.Equal(got, want) {
		fail(0, "%s: got %v, want %v", what, got, want)
	}
}
