package machine

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/inbox"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// This file generates and models the links of emergency inboxes, and the mail that their holders send.

// stepInbox proposes a command that creates links, or uses a stored link, which the same entry may revoke first.
func (sim *simulation) stepInbox() {
	m := sim.model.inbox
	if len(m.links) == 0 || sim.rng.IntN(6) == 0 {
		sim.submit(sim.createInboxLinks())
		return
	}
	link := m.links[pick(sim.rng, slices.Sorted(maps.Keys(m.links))...)]
	var batch []proposal
	switch sim.rng.IntN(16) {
	case 0:
		revoke := pick(sim.rng, inbox.Revoke{}, inbox.Revoke{ID: link.ID()}, inbox.Revoke{Address: link.Address})
		revoke.Login = pick(sim.rng, link.Login, link.Login, "nobody")
		batch = append(batch, proposal{payload: revoke})
	case 1:
		batch = append(batch, sim.relayGen.credentialCommand())
	case 2, 3:
		batch = append(batch, proposal{payload: users.Expire{Limit: users.MaxExpireBatch}})
	}
	use := inbox.Use{Login: link.Login, ID: link.ID(), Session: sim.newDigest(), Lifetime: 8 * time.Hour}
	sim.submit(append(batch, pick(sim.rng, proposal{payload: use}, sim.inboxMessage(link), sim.inboxMessage(link)))...)
}

// newDigest returns the digest of a secret that the run has not used.
func (e *environment) newDigest() users.Digest {
	return sha256.Sum256(fmt.Append(nil, e.rng.Uint64()))
}

// createInboxLinks generates links, sometimes for another account's domain or with an outdated password.
func (sim *simulation) createInboxLinks() proposal {
	login := pick(sim.rng, "anna", "bert", pick(sim.rng, logins...))
	c := machine.CreateInboxLinks{Create: inbox.Create{Login: login, Lifetime: pick(sim.rng, time.Hour, 72*time.Hour), By: "op"}}
	if sim.rng.IntN(8) > 0 {
		c.Create.PasswordSetAt = sim.model.inbox.passwordSetAt[login]
	}
	for range 1 + sim.rng.IntN(2) {
		address := fmt.Sprintf("%s@%s.example", pick(sim.rng, "info", "info", "eva"), pick(sim.rng, login, login, login, "anna"))
		c.Create.Items = append(c.Create.Items, inbox.Item{Address: mail.Address(address), Digest: sim.newDigest()})
	}
	if sim.rng.IntN(2) == 0 {
		return proposal{payload: c}
	}
	sim.seq++
	body := fmt.Appendf(nil, "links were created %d", sim.seq)
	owner := spool.Target{Queue: "mailbox/anna", To: []mail.Recipient{{Address: "anna@provider.example"}}}
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{owner}}
	return proposal{c, body}
}

// inboxMessage generates a message from the holder of a link, with an outbound copy and the author's.
func (sim *simulation) inboxMessage(link inbox.Link) proposal {
	sim.seq++
	body := fmt.Appendf(nil, "reply %d %s", sim.seq, strings.Repeat("x", pick(sim.rng, 0, 0, 100, 3000)))
	e := spool.Enqueue{Envelope: mail.Envelope{From: link.Address}, Size: int64(len(body)), Targets: []spool.Target{
		{Queue: "out/x.example", To: []mail.Recipient{{Address: "info@x.example"}}},
		{Queue: spool.AccountQueue(link.Login), To: []mail.Recipient{{Address: link.Address, Notify: mail.NotifyFailure}}},
	}}
	charge := &relay.Submission{Client: relay.Client{Login: link.Login}, Recipients: 1, Plan: relay.Plan{Messages: pick(sim.rng, 0, 0, 2)}}
	charge.BurstPolicy.MinRecipients = burstRecipients
	m := intake.Message{Source: intake.Report, Mail: spool.EnqueueFiltered{Enqueue: e}, Submission: charge} // a source that no rule applies to
	m.Inbox = &inbox.Submission{Login: link.Login, LinkID: link.ID(), Recipients: pick(sim.rng, 1, 20, 40, 60)}
	return proposal{m, body}
}

// inboxModel predicts the links of emergency inboxes, their sessions and their sending limits.
type inboxModel struct {
	*baseModel
	spool  *spoolModel
	users  *userModel
	limits *limitsModel

	links         map[string]inbox.Link // by ID, including the expired links that are still stored
	sent          []inboxCharge
	passwordSetAt map[mail.Login]mail.Time
}

// inboxCharge is a message that has been counted against the limit of an emergency inbox.
type inboxCharge struct {
	login      mail.Login
	address    mail.Address
	until      mail.Time
	recipients int
}

func newInboxModel(base *baseModel, spoolState *spoolModel, userState *userModel, limits *limitsModel) *inboxModel {
	return &inboxModel{
		baseModel: base, spool: spoolState, users: userState, limits: limits,
		links: map[string]inbox.Link{}, passwordSetAt: map[mail.Login]mail.Time{},
	}
}

// apply applies any command's effect on emergency inboxes. It reports whether the other models must ignore the command.
func (m *inboxModel) apply(index uint64, p proposal, r machine.Reply) (handled bool) {
	switch c := p.payload.(type) {
	case machine.CreateInboxLinks:
		m.create(c.Create, r.Err)
		if r.Err == nil && len(c.Notice.Targets) > 0 {
			m.spool.ignoreQuota = true
			m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, p.body, r)
			m.spool.ignoreQuota = false
		}
		return true
	case inbox.Use:
		m.use(c, r.Err)
		return true
	case inbox.Revoke:
		m.revoke(c, mustResult[int](r))
		return true
	case intake.Message:
		if c.Inbox != nil {
			m.charge(&c, r.Err)
			return r.Err != nil
		}
	case credentials.Put:
		for i, result := range mustResult[[]credentials.PutResult](r) {
			if it := c.Items[i]; result.Err() == nil && it.Server == "" && it.ATRNSecret == "" {
				m.changePassword(it.Login, m.now)
			}
		}
	case credentials.Remove:
		if r.Err == nil && c.Server == "" && !c.ATRN {
			m.changePassword(c.Login, 0)
		}
	case users.Expire:
		m.endLinks(func(link inbox.Link) bool { return link.Expires <= m.now })
		m.sent = slices.DeleteFunc(m.sent, func(s inboxCharge) bool { return s.until <= m.now })
	}
	return false
}

func (m *inboxModel) create(c inbox.Create, err error) {
	_, exists := m.accounts[c.Login]
	conflicts := slices.ContainsFunc(c.Items, func(it inbox.Item) bool {
		_, isRepeated := m.links[inbox.IDOf(it.Digest)]
		return isRepeated || m.domains[it.Address.Domain()] != c.Login
	})
	expectErr(err, !exists || conflicts || c.PasswordSetAt != m.passwordSetAt[c.Login], mail.Conflict)
	if err != nil {
		return
	}
	for _, it := range c.Items {
		link := inbox.Link{Login: c.Login, Digest: it.Digest, Address: it.Address, Domain: it.Address.Domain(), Expires: m.now.Add(c.Lifetime)}
		m.links[link.ID()] = link
	}
}

func (m *inboxModel) use(c inbox.Use, err error) {
	link := m.links[c.ID]
	expectErr(err, link.Expires <= m.now, mail.Denied)
	if err != nil {
		return
	}
	link.Uses++
	m.links[c.ID] = link
	expires := min(link.Expires, m.now.Add(c.Lifetime))
	m.users.sessions[c.Session] = users.Session{Principal: users.InboxPrincipal(link.Address), Name: c.ID, Expires: expires}
}

func (m *inboxModel) revoke(c inbox.Revoke, count int) {
	unexpired := m.endLinks(func(link inbox.Link) bool {
		selectsAll := c.ID == "" && c.Address == ""
		isSelected := selectsAll || link.ID() == c.ID || link.Address == c.Address
		return link.Login == c.Login && isSelected
	})
	if count != unexpired {
		fail(0, "%+v has revoked %d links; expected %d", c, count, unexpired)
	}
}

// charge checks that a message is refused unless its link is valid, it is within the limit, and the author's copy fits.
func (m *inboxModel) charge(c *intake.Message, err error) {
	link := m.links[c.Inbox.LinkID]
	recipients := c.Inbox.Recipients
	for _, s := range m.sent {
		if s.login == link.Login && s.address == link.Address && s.until > m.now {
			recipients += s.recipients
		}
	}
	switch {
	case m.limits.rejectCode(m.now, c.Submission, c.Mail.Enqueue.Size) != 0: // the account's limits defer it
		expectErr(err, false, 0)
	case link.Expires <= m.now:
		expectErr(err, true, mail.Denied)
	case recipients > inbox.MaxRecipientsPerDay:
		expectErr(err, true, mail.Limit)
	case m.spool.refusals(c.Mail)[1] != spool.Accepted:
		expectErr(err, true, mail.OverQuota)
	default:
		expectErr(err, false, 0)
		m.sent = append(m.sent, inboxCharge{link.Login, link.Address, m.now.Add(24 * time.Hour), c.Inbox.Recipients})
	}
}

func (m *inboxModel) changePassword(login mail.Login, setAt mail.Time) {
	m.passwordSetAt[login] = setAt
	m.users.removePasskeys(users.AccountPrincipal(login), users.Digest{})
	m.endLinks(func(link inbox.Link) bool { return link.Login == login })
}

// removeAccount clears what is left of an account without domains.
func (m *inboxModel) removeAccount(login mail.Login) {
	delete(m.passwordSetAt, login)
	m.sent = slices.DeleteFunc(m.sent, func(s inboxCharge) bool { return s.login == login })
}

// endLinks deletes the matching links and their sessions, and returns the number of unexpired links among them.
func (m *inboxModel) endLinks(match func(inbox.Link) bool) (unexpired int) {
	for id, link := range m.links {
		if !match(link) {
			continue
		}
		if link.Expires > m.now {
			unexpired++
		}
		delete(m.links, id)
		maps.DeleteFunc(m.users.sessions, func(_ users.Digest, s users.Session) bool { return s.Name == id })
	}
	return unexpired
}

// checkLinks compares the stored links, including the expired ones, with the model.
func (m *inboxModel) checkLinks(node *replica) {
	var err error
	reader, n := inbox.Reader{R: node.store}, 0
	for _, login := range logins {
		for link := range reader.Links(login, 0, &err) {
			n++
			if expected := m.links[link.ID()]; expected.Expires != link.Expires || expected.Uses != link.Uses {
				fail(0, "the inbox link %s is %+v; expected %+v", link.ID(), link, expected)
			}
			_, lookupErr := reader.LinkByDigest(link.Digest, 0)
			must(lookupErr)
		}
		must(err)
	}
	if n != len(m.links) {
		fail(0, "%d inbox links are stored; expected %d", n, len(m.links))
	}
}
