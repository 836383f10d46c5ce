package machine

import (
	"fmt"
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// learnedModel predicts the filter's learned data. Recipient lists and trained tokens must match exactly, and
// recipient verifications must match until they expire.
type learnedModel struct {
	*baseModel

	recipientLists map[mail.Domain]map[string]bool
	ldap           map[mail.Domain]*ldapSource
	verifications  map[mail.Domain]map[string]learned.Verification
	resetAt        map[mail.Domain]mail.Time // verifications up to this time may or may not have been kept
	tokens         map[mail.Login]map[uint64]tokenCount
}

func newLearnedModel(base *baseModel) *learnedModel {
	return &learnedModel{
		baseModel:      base,
		recipientLists: map[mail.Domain]map[string]bool{},
		ldap:           map[mail.Domain]*ldapSource{},
		verifications:  map[mail.Domain]map[string]learned.Verification{},
		resetAt:        map[mail.Domain]mail.Time{},
		tokens:         map[mail.Login]map[uint64]tokenCount{},
	}
}

// tokenCount holds a token's training counts and the day on which it was last trained. Each message also counts as
// a token.
type tokenCount struct {
	spam, ham int
	lastDay   mail.Time
}

const day = 24 * 3600 * 1_000_000

// at returns the counts that are valid at now, which are zero once the token has expired.
func (c tokenCount) at(now mail.Time) tokenCount {
	ttlDays := mail.Time(400)
	if c.spam+c.ham <= 1 {
		ttlDays = 60
	}
	if now/day >= c.lastDay+ttlDays {
		return tokenCount{}
	}
	return c
}

// removeDomain deletes the learned data of a domain that leaves its account.
func (m *learnedModel) removeDomain(d mail.Domain, now mail.Time) {
	delete(m.recipientLists, d)
	delete(m.ldap, d)
	delete(m.verifications, d)
	m.resetAt[d] = now
}

func localName(n int) string { return fmt.Sprint("name", n) }

// The amounts of distinct data that a simulation can learn.
const (
	localNames     = 6
	sampleMessages = 5 // messages used for training
)

// messageToken returns the token that identifies sample message n. It is the only token unique to that message.
func messageToken(n int) uint64 { return uint64(100 + n) }

// filterGenerator generates commands for the filter's settings, lists and learned data.
type filterGenerator struct {
	*environment
	base     *baseModel
	policies *policyModel
	node     *replica
}

// trainingSample generates a sample that trains or untrains a message as spam or ham.
func (g *filterGenerator) trainingSample(login mail.Login) learned.Sample {
	n := g.rng.IntN(sampleMessages)
	return learned.Sample{Login: login, Tokens: []uint64{messageToken(n), 0, uint64(1 + n), uint64(2 + n)}, Spam: g.rng.IntN(2) == 0, Undo: g.rng.IntN(3) == 0}
}

// learnedCommand generates a command that adds, changes or expires learned data.
func (g *filterGenerator) learnedCommand() proposal {
	g.seq++
	login := pick(g.rng, logins...)
	domain := mail.Domain(login) + ".example"
	local := localName(g.rng.IntN(localNames))
	switch n := g.rng.IntN(16); {
	case n == 0: // move the domain to a random account
		return proposal{payload: directory.PutDomains{By: "op", Items: []directory.PutDomain{{IfVersion: directory.AnyVersion,
			Domain: directory.Domain{Name: domain, Login: pick(g.rng, logins...)}}}}}
	case n == 14 && g.seq%2 == 0:
		return g.voteCommand(login)
	case n < 5:
		expired, _, err := learned.Reader{R: g.node}.ExpiredKeys(nil, g.base.now, 1+g.rng.IntN(100))
		must(err)
		for k := range g.node.Scan([]byte(learned.Prefix), []byte(learned.Prefix+"b"), &err) {
			expired = append(expired, slices.Clone(k)) // these records may not have expired, and must then be kept
		}
		must(err)
		return proposal{payload: learned.Expire{Keys: expired}}
	case n == 15 && g.seq%2 == 0: // a mailbox's tokens must not change the counts of the account
		sample := g.trainingSample(login)
		return proposal{payload: learned.LearnMoves{Login: login, Folder: folders.Inbox, Spam: sample.Spam,
			Messages: []learned.MovedMessage{{UID: folders.UID(g.rng.IntN(4)), Tokens: sample.Tokens}}}}
	case n == 15:
		return proposal{payload: learned.LearnSenders{
			Votes:          []learned.Vote{{Domain: "bank.example", Login: pick(g.rng, "", login), Kind: learned.VoteKind(g.rng.IntN(8))}},
			Correspondents: []learned.CorrespondentUpdate{{Login: login, ID: learned.CorrespondentID(g.rng.IntN(localNames)), Forget: g.rng.IntN(4) == 0}},
		}}
	case n < 10:
		c := learned.ChangeRecipients{By: "op", Domain: domain, Replace: g.rng.IntN(4) == 0, ForgetAll: g.rng.IntN(8) == 0}
		for range g.rng.IntN(4) {
			c.Add = append(c.Add, localName(g.rng.IntN(localNames)))
		}
		if g.rng.IntN(3) == 0 { // invalid in combination with Replace
			c.Remove = append(c.Remove, local)
		}
		return proposal{payload: c}
	}
	if d, ok := g.base.domains[domain]; ok && g.rng.IntN(8) > 0 {
		login = d
	}
	sender := learned.SenderKey(pick(g.rng, "192.0.2.0/24", "bank.example"))
	greylisted, err := learned.Reader{R: g.node}.GreylistEntry(login, sender, g.clock)
	must(err)
	verification := learned.Verification{Status: pick(g.rng, learned.Known, learned.Unknown), Since: g.clock, Last: g.clock, ReplyText: "550 5.1.1"}
	return proposal{payload: learned.Learn{
		Greylist:   []learned.GreylistUpdate{{Login: login, Sender: sender, Entry: learned.Greylist(g.clock, greylisted).Entry}},
		Recipients: []learned.RecipientUpdate{{Login: login, Domain: domain, Local: local, Verification: verification}},
		Servers:    []learned.ServerUpdate{{Login: login, Domain: domain, Server: learned.ServerBehavior{Behavior: learned.Behavior(g.rng.IntN(3)), Since: g.clock, Last: g.clock}}},
		Harvest:    []learned.HarvestUpdate{{Key: "192.0.2.0/24", Unknown: 3}, {Login: login, Key: string(domain), Known: 2}},
		Samples:    []learned.Sample{g.trainingSample(pick(g.rng, "", login))},
	}}
}

func (m *learnedModel) learn(c learned.Learn, err error) {
	samples := slices.DeleteFunc(slices.Clone(c.Samples), func(sample learned.Sample) bool {
		_, ok := m.accounts[sample.Login]
		return !ok && sample.Login != ""
	})
	refused := slices.ContainsFunc(samples, func(sample learned.Sample) bool { // there is at most one sample
		prev := m.tokens[sample.Login][sample.Tokens[0]].at(m.now)
		return sample.Undo && (sample.Spam && prev.spam == 0 || !sample.Spam && prev.ham == 0)
	})
	if expectErr(err, refused, mail.NotFound); refused {
		return
	}
	for _, a := range c.Recipients {
		if owner, ok := m.domains[a.Domain]; !ok || owner != a.Login {
			continue
		}
		if m.verifications[a.Domain] == nil {
			m.verifications[a.Domain] = map[string]learned.Verification{}
		}
		if prev := m.verifications[a.Domain][a.Local]; prev.Last <= a.Verification.Last {
			m.verifications[a.Domain][a.Local] = a.Verification
		}
	}
	for _, sample := range samples {
		if m.tokens[sample.Login] == nil {
			m.tokens[sample.Login] = map[uint64]tokenCount{}
		}
		tokens := m.tokens[sample.Login]
		prev, next := tokens[sample.Tokens[0]].at(m.now), tokenCount{}
		switch {
		case sample.Undo:
		case sample.Spam:
			next.spam = 1
		default:
			next.ham = 1
		}
		for _, tok := range sample.Tokens {
			count := tokens[tok].at(m.now)
			tokens[tok] = tokenCount{count.spam + next.spam - prev.spam, count.ham + next.ham - prev.ham, m.now / day}
		}
	}
}

func (m *learnedModel) changeRecipients(c learned.ChangeRecipients, r machine.Reply) {
	if _, exists := m.domains[c.Domain]; !exists {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	if c.Replace && len(c.Remove) > 0 {
		expectErr(r.Err, true, mail.Invalid)
		return
	}
	source := m.ldap[c.Domain]
	if source != nil && !source.changeManual(c) {
		expectErr(r.Err, true, mail.Conflict)
		return
	}
	list := m.recipientLists[c.Domain]
	if list == nil || c.Replace {
		list = map[string]bool{}
	}
	for _, l := range c.Add {
		list[l] = true
	}
	for _, l := range c.Remove {
		delete(list, l)
	}
	if source != nil {
		list = source.list()
	}
	m.recipientLists[c.Domain] = list
	if c.ForgetAll {
		delete(m.verifications, c.Domain)
		m.resetAt[c.Domain] = m.now
	}
	if got := mustResult[learned.ChangeResult](r); got.Listed != len(list) {
		fail(0, "%+v was answered with %+v; expected %d on the list", c, got, len(list))
	}
}

// checkLearned compares the recipient lists, verifications and token counts with the model.
func (m *learnedModel) checkLearned(node *replica) {
	reader := learned.Reader{R: node}
	for domain, login := range m.domains {
		for n := range localNames {
			local := localName(n)
			r, err := reader.Recipient(login, mail.Address(local+"@"+string(domain)), m.now)
			must(err)
			if r.Listed != m.recipientLists[domain][local] || r.Domain.List.Addresses != len(m.recipientLists[domain]) {
				fail(0, "%s@%s is listed: %v, one of %d; the list must be %v", local, domain, r.Listed, r.Domain.List.Addresses, m.recipientLists[domain])
			}
			v := m.verifications[domain][local]
			if v.Last <= m.resetAt[domain] {
				continue
			}
			if m.now >= v.Expiry() {
				v.Status = learned.Unverified
			}
			if r.Verification.Status != v.Status {
				fail(0, "%s@%s is %s; expected %s", local, domain, r.Verification.Status, v.Status)
			}
		}
	}
	for _, login := range append(slices.Sorted(maps.Keys(m.accounts)), "") {
		var c learned.TokenCache
		must(c.Sync(reader, login))
		for tok := range messageToken(sampleMessages) {
			count := m.tokens[login][tok]
			if spam, ham := c.Count(tok); count.at(m.now) == count && (int(spam) != count.spam || int(ham) != count.ham) {
				fail(0, "word %d of %q was taught %d and %d times; expected %+v", tok, login, spam, ham, count)
			}
		}
	}
}

// ldapSource models the LDAP source of a recipient list.
type ldapSource struct {
	started        mail.Time
	running        bool
	synced, manual map[string]bool
}

func setOf(locals []string) map[string]bool {
	set := map[string]bool{}
	for _, l := range locals {
		set[l] = true
	}
	return set
}

func (s *ldapSource) list() map[string]bool {
	list := maps.Clone(s.synced)
	maps.Copy(list, s.manual)
	return list
}

// changeManual applies a user's change, and reports whether it is allowed.
func (s *ldapSource) changeManual(c learned.ChangeRecipients) bool {
	if slices.ContainsFunc(c.Remove, func(l string) bool { return s.synced[l] && !s.manual[l] }) {
		return false
	}
	if c.Replace {
		clear(s.manual)
	}
	maps.Copy(s.manual, setOf(c.Add))
	for _, l := range c.Remove {
		delete(s.manual, l)
	}
	return true
}

// ldapCommand generates a command about an LDAP source, usually the next step of a sync.
func (g *filterGenerator) ldapCommand() proposal {
	domain := mail.Domain(pick(g.rng, logins...)) + ".example"
	k := sources.Key{Login: g.base.domains[domain], Domain: domain}
	source, err := sources.Reader{R: g.node}.Source(k)
	must(err)
	switch n := g.rng.IntN(10); {
	case n == 0:
		return proposal{payload: sources.Remove{Key: k, By: "op"}}
	case n == 1 || source == nil:
		return proposal{payload: sources.Configure{Key: k, By: "op", Settings: sources.Settings{Server: sources.Server{URL: "ldaps://dc.example:636"}, BaseDN: "dc=example"}}}
	case n == 2 || source.Status.Started == 0 || source.Status.Finished != 0:
		return proposal{payload: sources.Begin{Key: k, Previous: source.Status.Started}}
	}
	c := sources.Finish{Key: k, Started: source.Status.Started, By: sources.Actor, AcceptMissing: g.rng.IntN(3), Problem: pick(g.rng, "", "", "", sources.Unreachable)}
	for range g.rng.IntN(localNames) {
		c.Locals = append(c.Locals, localName(g.rng.IntN(localNames)))
	}
	return proposal{payload: c}
}

func (m *learnedModel) applyLDAP(payload any, r machine.Reply) {
	find := func(k sources.Key) *ldapSource {
		if m.domains[k.Domain] != k.Login || m.ldap[k.Domain] == nil {
			expectErr(r.Err, true, mail.NotFound)
			return nil
		}
		return m.ldap[k.Domain]
	}
	switch c := payload.(type) {
	case sources.Configure:
		if expectErr(r.Err, c.Key.Login == "" || m.domains[c.Key.Domain] != c.Key.Login, mail.NotFound); r.Err != nil {
			return
		}
		if m.ldap[c.Key.Domain] == nil {
			m.ldap[c.Key.Domain] = &ldapSource{synced: setOf(nil), manual: setOf(slices.Sorted(maps.Keys(m.recipientLists[c.Key.Domain])))}
		}
		m.ldap[c.Key.Domain].started, m.ldap[c.Key.Domain].running = 0, false
	case sources.Remove:
		if find(c.Key) != nil {
			expectErr(r.Err, false, 0)
			delete(m.ldap, c.Key.Domain)
		}
	case sources.Begin:
		if s := find(c.Key); s != nil {
			if expectErr(r.Err, s.started != c.Previous, mail.Conflict); r.Err == nil {
				s.started, s.running = mustResult[mail.Time](r), true
			}
		}
	case sources.Finish:
		s := find(c.Key)
		if s == nil {
			return
		}
		if expectErr(r.Err, !s.running || s.started != c.Started, mail.Conflict); r.Err != nil {
			return
		}
		found, missing := setOf(c.Locals), maps.Clone(s.synced)
		maps.DeleteFunc(missing, func(l string, _ bool) bool { return found[l] })
		if s.running = false; c.Problem == "" && len(found) > 0 && len(missing) <= max(1, c.AcceptMissing) { // a quarter of localNames is 1
			s.synced = found
			m.recipientLists[c.Key.Domain] = s.list()
		}
	}
}
