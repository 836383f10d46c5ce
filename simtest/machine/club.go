package machine

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The names of nodes and the life of a token in a town.
var nodes = []string{"n1", "n2", "n3", "n4"}

const tokenLife = 40 * time.Hour

// club is what must be so of the members of the cluster.
type club struct {
	founded bool
	cluster string
	members map[string]membership.Member
	backup  *membership.Backup
	tokens  map[string]pki.TokenRecord
	revoked map[string]revoked
	made    []pki.TokenRecord // all tokens, as they were made
	given   int               // keys and certificates
}

type revoked struct {
	node  string
	until mail.Time
}

func newClub() *club {
	return &club{members: map[string]membership.Member{}, tokens: map[string]pki.TokenRecord{}, revoked: map[string]revoked{}}
}

// fresh is 32 bytes that nobody has had.
func (c *club) fresh() []byte {
	c.given++
	return fmt.Appendf(nil, "%032d", c.given)
}

// membershipGenerator generates cluster membership commands.
type membershipGenerator struct {
	*environment
	club *club
}

// membership makes a command about members, by what the rows say at this moment or
// have said before.
func (g *membershipGenerator) membership() proposal {
	c := g.club
	node := pick(g.rng, nodes...)
	known := slices.Sorted(maps.Keys(c.members))
	if len(known) > 1 && g.rng.IntN(3) > 0 { // few towns come so far
		return proposal{fields: membership.RemoveMember{Node: pick(g.rng, known...), By: "op"}}
	}
	switch n := g.rng.IntN(14); {
	case n == 0, !c.founded && n < 11:
		first := g.newMember(node)
		first.Learner = g.rng.IntN(4) == 0
		return proposal{fields: membership.InitCluster{Cluster: pick(g.rng, "c", "c", "c", "rescued"), Authority: c.fresh(), FirstMember: first}}
	case n < 4, n < 11 && len(c.made) == 0:
		r := pki.TokenRecord{ID: string(c.fresh()), Hash: c.fresh(), MaxUses: 1 + g.rng.IntN(2), Expires: g.clock.Add(tokenLife)}
		c.made = append(c.made[max(0, len(c.made)-6):], r)
		return proposal{fields: membership.PutToken{Token: r, By: "op"}}
	case n < 8:
		return g.comes(node)
	case n < 10:
		m, known := c.members[node]
		if !known {
			m = g.newMember(node)
		}
		p := membership.PutMember{Node: node, Key: m.Key}
		if g.rng.IntN(2) == 0 {
			p.Address, p.Learner, p.Protocol = node+".example:26", g.rng.IntN(4) == 0, 1+g.rng.IntN(2)
		}
		if g.rng.IntN(2) == 0 {
			p.Serial, p.NotAfter = string(c.fresh()), g.clock.Add(pki.NodeCertLifetime)
		}
		return proposal{fields: p}
	case n < 11:
		return proposal{fields: membership.RevokeToken{ID: pick(g.rng, c.made...).ID, By: "op"}}
	case n == 13:
		return proposal{fields: membership.RecordBackup{Node: node, Bytes: int64(g.rng.IntN(1 << 20)), By: "op"}}
	case n == 12:
		return proposal{fields: membership.RotateCA{Cluster: pick(g.rng, c.cluster, c.cluster, "another"), Authority: c.fresh(), By: "op"}}
	}
	if len(known) > 1 { // one that is there can go
		node = pick(g.rng, append(known, node)...)
	}
	return proposal{fields: membership.RemoveMember{Node: node, By: "op"}}
}

func (g *membershipGenerator) newMember(node string) membership.Member {
	c := g.club
	return membership.Member{Node: node, Address: node + ".example:25", Protocol: 1 + g.rng.IntN(2), Key: c.fresh(), Serial: string(c.fresh()), NotAfter: g.clock.Add(pki.NodeCertLifetime)}
}

// comes is a node that asks to be let in, as its member has decided by the token's
// record of before: other uses may have come between.
func (g *membershipGenerator) comes(node string) proposal {
	c := g.club
	m := g.newMember(node)
	if old, known := c.members[node]; known && g.rng.IntN(2) == 0 {
		m.Key = old.Key // it was not answered
	}
	r := pick(g.rng, c.made...)
	if g.rng.IntN(4) > 0 {
		r = c.made[len(c.made)-1]
	}
	r.Used = []pki.TokenUse{{Node: node, Key: m.Key, At: g.clock}}
	return proposal{fields: membership.Admit{Node: node, Address: m.Address, Learner: g.rng.IntN(4) == 0, Protocol: m.Protocol,
		Key: m.Key, Serial: m.Serial, NotAfter: m.NotAfter, Token: r}}
}

func (c *club) found(f membership.InitCluster, now mail.Time, err error) {
	again := c.founded && c.cluster == f.Cluster
	kind := mail.Exists
	if !again && f.FirstMember.Learner {
		kind = mail.Conflict
	}
	want(err, again || f.FirstMember.Learner, kind)
	if err == nil {
		clear(c.members)
		clear(c.tokens)
		clear(c.revoked)
		c.founded, c.cluster, c.backup = true, f.Cluster, nil
		f.FirstMember.Joined = now
		c.members[f.FirstMember.Node] = f.FirstMember
	}
}

func (c *club) putToken(p membership.PutToken, now mail.Time, err error) {
	kind, refused := mail.Conflict, !c.founded
	if c.founded && p.Token.Expires <= now {
		kind, refused = mail.Invalid, true
	}
	want(err, refused, kind)
	if refused {
		return
	}
	maps.DeleteFunc(c.tokens, func(_ string, t pki.TokenRecord) bool { return t.Expires <= now })
	if _, again := c.tokens[p.Token.ID]; !again {
		c.tokens[p.Token.ID] = p.Token
	}
}

func (c *club) rotate(p membership.RotateCA, r machine.Reply) {
	if !c.founded || p.Cluster != c.cluster {
		want(r.Err, true, mail.Conflict)
		return
	}
	got := answer[membership.RotateResult](r)
	if all := slices.Sorted(maps.Keys(c.tokens)); !slices.Equal(got.Tokens, all) {
		fail(0, "with the authority the tokens %q went; there were %q", got.Tokens, all)
	}
	clear(c.tokens)
}

func (c *club) backedUp(b membership.RecordBackup, now mail.Time, err error) {
	must(err)
	c.backup = &membership.Backup{At: now, Node: b.Node, Bytes: b.Bytes, By: b.By}
}

func (c *club) dropToken(d membership.RevokeToken, err error) {
	_, known := c.tokens[d.ID]
	want(err, !known, mail.NotFound)
	delete(c.tokens, d.ID)
}

// voters are the members that vote, without one.
func (c *club) voters(but string) int {
	n := 0
	for _, m := range c.members {
		if m.Node != but && !m.Learner {
			n++
		}
	}
	return n
}

// mute says that a change would take the last vote.
func (c *club) mute(node string) bool {
	m, known := c.members[node]
	return known && !m.Learner && c.voters(node) == 0
}

func (c *club) oldest() int {
	level := 1 << 20
	for _, m := range c.members {
		level = min(level, max(1, m.Protocol))
	}
	return level
}

func (c *club) admit(a membership.Admit, now mail.Time, r machine.Reply) {
	old, known := c.members[a.Node]
	tok, have := c.tokens[a.Token.ID]
	used := slices.ContainsFunc(tok.Used, func(u pki.TokenUse) bool { return u.Node == a.Node && bytes.Equal(u.Key, a.Key) })
	switch {
	case !c.founded, known && !bytes.Equal(old.Key, a.Key):
		want(r.Err, true, mail.Conflict)
		return
	case !have, now >= tok.Expires, !used && len(tok.Used) >= tok.MaxUses:
		want(r.Err, true, mail.Denied)
		return
	case known && a.Learner && c.mute(a.Node):
		want(r.Err, true, mail.Conflict)
		return
	case !known && len(c.members) > 0 && max(1, a.Protocol) < c.oldest():
		want(r.Err, true, mail.Denied)
		return
	}
	m := membership.Member{Node: a.Node, Address: a.Address, Learner: a.Learner, Serial: a.Serial, Joined: now, Protocol: a.Protocol, Key: a.Key, NotAfter: a.NotAfter}
	if known {
		m.Joined, m.Serial, m.NotAfter, m.PreviousCerts = old.Joined, old.Serial, old.NotAfter, old.PreviousCerts
		if !renew(&m, a.Serial, a.NotAfter, now) {
			want(r.Err, true, mail.Limit)
			return
		}
	}
	got := answer[membership.AdmitResult](r)
	if got.Again != known || !reflect.DeepEqual(got.Member, m) {
		fail(0, "node %s was admitted as %+v; expected %+v", a.Node, got, m)
	}
	c.members[a.Node] = m
	if !used {
		tok.Used = append(slices.Clone(tok.Used), a.Token.Used[0])
		c.tokens[tok.ID] = tok
	}
}

// renew is false where a node has too many certificates.
func renew(m *membership.Member, serial string, until, now mail.Time) bool {
	var live []membership.Certificate
	seen := serial == m.Serial
	for _, e := range m.PreviousCerts {
		if e.NotAfter.Add(pki.Backdate) > now {
			live = append(live, e)
			seen = seen || e.Serial == serial
		}
	}
	if seen {
		return true
	}
	if len(live) >= membership.MaxPreviousCerts {
		return false
	}
	m.PreviousCerts = append(live, membership.Certificate{Serial: m.Serial, NotAfter: m.NotAfter})
	m.Serial, m.NotAfter = serial, until
	return true
}

func (c *club) putMember(p membership.PutMember, now mail.Time, r machine.Reply) {
	m, known := c.members[p.Node]
	switch {
	case !known:
		want(r.Err, true, mail.NotFound)
		return
	case !bytes.Equal(m.Key, p.Key):
		want(r.Err, true, mail.Conflict)
		return
	}
	if p.Serial != "" && !renew(&m, p.Serial, p.NotAfter, now) {
		want(r.Err, true, mail.Limit)
		return
	}
	if p.Address != "" {
		if p.Learner && c.mute(p.Node) {
			want(r.Err, true, mail.Conflict)
			return
		}
		m.Address, m.Site, m.Learner, m.Version, m.Protocol = p.Address, p.Site, p.Learner, p.Version, p.Protocol
	}
	answer[membership.Member](r)
	c.members[p.Node] = m
}

// lower: no member says that it knows newer commands.
func (c *club) lower() {
	for node, m := range c.members {
		m.Protocol = min(m.Protocol, 1)
		c.members[node] = m
	}
}

func (c *club) remove(d membership.RemoveMember, r machine.Reply) {
	m, known := c.members[d.Node]
	switch {
	case !known:
		want(r.Err, true, mail.NotFound)
		return
	case c.mute(d.Node):
		want(r.Err, true, mail.Conflict)
		return
	}
	answer[membership.RemoveResult](r)
	delete(c.members, d.Node)
	for _, e := range append(slices.Clone(m.PreviousCerts), membership.Certificate{Serial: m.Serial, NotAfter: m.NotAfter}) {
		c.revoked[e.Serial] = revoked{d.Node, e.NotAfter.Add(pki.Backdate)}
	}
	maps.DeleteFunc(c.tokens, func(_ string, t pki.TokenRecord) bool { return t.UsedBy(d.Node) })
}

// check holds the rows against the model: the members, tokens and revocations.
func (c *club) check(r kv.Reader, now mail.Time) {
	rows := membership.Reader{R: r}
	members, err := rows.Members()
	must(err)
	if len(members) != len(c.members) {
		fail(0, "there are %d members and must be %d", len(members), len(c.members))
	}
	for _, m := range members {
		if !reflect.DeepEqual(m, c.members[m.Node]) {
			fail(0, "member %s is %+v, and must be %+v", m.Node, m, c.members[m.Node])
		}
	}
	if c.founded && c.voters("") == 0 {
		fail(0, "no member votes")
	}
	tokens, err := rows.Tokens()
	must(err)
	if len(tokens) != len(c.tokens) {
		fail(0, "there are %d tokens and must be %d", len(tokens), len(c.tokens))
	}
	for _, t := range tokens {
		if !reflect.DeepEqual(t, c.tokens[t.ID]) {
			fail(0, "token %s is %+v, and must be %+v", t.ID, t, c.tokens[t.ID])
		}
		if len(t.Used) > t.MaxUses {
			fail(0, "token %s let in %d nodes instead of %d", t.ID, len(t.Used), t.MaxUses)
		}
	}
	backup, err := rows.LastBackup()
	must(err)
	if !reflect.DeepEqual(backup, c.backup) {
		fail(0, "the last backup is %+v, and must be %+v", backup, c.backup)
	}
	names, serials, err := rows.Revoked()
	must(err)
	refuses := pki.RevokedSet(names, serials)
	for s, v := range c.revoked {
		if v.until > now && !refuses(pki.Peer{Node: v.node, Serial: s}) {
			fail(0, "certificate %s of %s, which was removed, is believed", s, v.node)
		}
	}
	for _, m := range c.members {
		for _, e := range append(m.PreviousCerts, membership.Certificate{Serial: m.Serial}) {
			if refuses(pki.Peer{Node: m.Node, Serial: e.Serial}) {
				fail(0, "certificate %s of member %s is revoked", e.Serial, m.Node)
			}
		}
	}
}
