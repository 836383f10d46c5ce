package machine

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// nodeNames are the names of the simulated cluster's nodes.
var nodeNames = []string{"n1", "n2", "n3", "n4"}

const tokenLifetime = 40 * time.Hour

// membershipModel predicts the cluster's members, join tokens and revoked certificates.
type membershipModel struct {
	initialized  bool
	cluster      string
	members      map[string]membership.Member
	backup       *membership.Backup
	tokens       map[string]pki.TokenRecord
	revoked      map[string]revocation
	issuedTokens []pki.TokenRecord // the most recently generated tokens, in their initial state
	uniqueSeq    int               // counter for uniqueBytes
}

// revocation records a revoked certificate's node, and until when it must stay revoked.
type revocation struct {
	node  string
	until mail.Time
}

func newMembershipModel() *membershipModel {
	return &membershipModel{members: map[string]membership.Member{}, tokens: map[string]pki.TokenRecord{}, revoked: map[string]revocation{}}
}

// uniqueBytes returns 32 bytes that it has not returned before, for keys and serial numbers.
func (mm *membershipModel) uniqueBytes() []byte {
	mm.uniqueSeq++
	return fmt.Appendf(nil, "%032d", mm.uniqueSeq)
}

// membershipGenerator generates cluster membership commands.
type membershipGenerator struct {
	*environment
	model *membershipModel
}

// next generates a membership command based on the current or an earlier state.
func (g *membershipGenerator) next() proposal {
	mm := g.model
	node := pick(g.rng, nodeNames...)
	known := slices.Sorted(maps.Keys(mm.members))
	if len(known) > 1 && g.rng.IntN(3) > 0 { // few runs reach two members, so favor a removal then
		return proposal{payload: membership.RemoveMember{Node: pick(g.rng, known...), By: "op"}}
	}
	switch n := g.rng.IntN(14); {
	case n == 0, !mm.initialized && n < 11:
		first := g.newMember(node)
		first.Learner = g.rng.IntN(4) == 0
		return proposal{payload: membership.InitCluster{Cluster: pick(g.rng, "c", "c", "c", "rescued"), Authority: mm.uniqueBytes(), FirstMember: first}}
	case n < 4, n < 11 && len(mm.issuedTokens) == 0:
		r := pki.TokenRecord{ID: string(mm.uniqueBytes()), Hash: mm.uniqueBytes(), MaxUses: 1 + g.rng.IntN(2), Expires: g.clock.Add(tokenLifetime)}
		mm.issuedTokens = append(mm.issuedTokens[max(0, len(mm.issuedTokens)-6):], r)
		return proposal{payload: membership.PutToken{Token: r, By: "op"}}
	case n < 8:
		return g.admit(node)
	case n < 10:
		m, known := mm.members[node]
		if !known {
			m = g.newMember(node)
		}
		p := membership.PutMember{Node: node, Key: m.Key}
		if g.rng.IntN(2) == 0 {
			p.Address, p.Learner, p.Protocol = node+".example:26", g.rng.IntN(4) == 0, 1+g.rng.IntN(2)
		}
		if g.rng.IntN(2) == 0 {
			p.Serial, p.NotAfter = string(mm.uniqueBytes()), g.clock.Add(pki.NodeCertLifetime)
		}
		return proposal{payload: p}
	case n < 11:
		return proposal{payload: membership.RevokeToken{ID: pick(g.rng, mm.issuedTokens...).ID, By: "op"}}
	case n == 13:
		return proposal{payload: membership.RecordBackup{Node: node, Bytes: int64(g.rng.IntN(1 << 20)), By: "op"}}
	case n == 12:
		return proposal{payload: membership.RotateCA{Cluster: pick(g.rng, mm.cluster, mm.cluster, "another"), Authority: mm.uniqueBytes(), By: "op"}}
	}
	if len(known) > 1 { // prefer an existing member, which can be removed
		node = pick(g.rng, append(known, node)...)
	}
	return proposal{payload: membership.RemoveMember{Node: node, By: "op"}}
}

func (g *membershipGenerator) newMember(node string) membership.Member {
	mm := g.model
	return membership.Member{Node: node, Address: node + ".example:25", Protocol: 1 + g.rng.IntN(2), Key: mm.uniqueBytes(), Serial: string(mm.uniqueBytes()), NotAfter: g.clock.Add(pki.NodeCertLifetime)}
}

// admit generates a node's request to join. The admitting member based it on an earlier token record, so other
// nodes may have used the token since.
func (g *membershipGenerator) admit(node string) proposal {
	mm := g.model
	m := g.newMember(node)
	if old, known := mm.members[node]; known && g.rng.IntN(2) == 0 {
		m.Key = old.Key // a retry after a lost reply
	}
	r := pick(g.rng, mm.issuedTokens...)
	if g.rng.IntN(4) > 0 {
		r = mm.issuedTokens[len(mm.issuedTokens)-1]
	}
	r.Used = []pki.TokenUse{{Node: node, Key: m.Key, At: g.clock}}
	return proposal{payload: membership.Admit{Node: node, Address: m.Address, Learner: g.rng.IntN(4) == 0, Protocol: m.Protocol,
		Key: m.Key, Serial: m.Serial, NotAfter: m.NotAfter, Token: r}}
}

func (mm *membershipModel) initCluster(f membership.InitCluster, now mail.Time, err error) {
	duplicate := mm.initialized && mm.cluster == f.Cluster
	kind := mail.Exists
	if !duplicate && f.FirstMember.Learner {
		kind = mail.Conflict
	}
	expectErr(err, duplicate || f.FirstMember.Learner, kind)
	if err == nil {
		clear(mm.members)
		clear(mm.tokens)
		clear(mm.revoked)
		mm.initialized, mm.cluster, mm.backup = true, f.Cluster, nil
		f.FirstMember.Joined = now
		mm.members[f.FirstMember.Node] = f.FirstMember
	}
}

func (mm *membershipModel) putToken(p membership.PutToken, now mail.Time, err error) {
	kind, refused := mail.Conflict, !mm.initialized
	if mm.initialized && p.Token.Expires <= now {
		kind, refused = mail.Invalid, true
	}
	expectErr(err, refused, kind)
	if refused {
		return
	}
	maps.DeleteFunc(mm.tokens, func(_ string, t pki.TokenRecord) bool { return t.Expires <= now })
	if _, duplicate := mm.tokens[p.Token.ID]; !duplicate {
		mm.tokens[p.Token.ID] = p.Token
	}
}

func (mm *membershipModel) rotateCA(p membership.RotateCA, r machine.Reply) {
	if !mm.initialized || p.Cluster != mm.cluster {
		expectErr(r.Err, true, mail.Conflict)
		return
	}
	got := mustResult[membership.RotateResult](r)
	if all := slices.Sorted(maps.Keys(mm.tokens)); !slices.Equal(got.Tokens, all) {
		fail(0, "with the authority the tokens %q went; there were %q", got.Tokens, all)
	}
	clear(mm.tokens)
}

func (mm *membershipModel) recordBackup(b membership.RecordBackup, now mail.Time, err error) {
	must(err)
	mm.backup = &membership.Backup{At: now, Node: b.Node, Bytes: b.Bytes, By: b.By}
}

func (mm *membershipModel) revokeToken(d membership.RevokeToken, err error) {
	_, known := mm.tokens[d.ID]
	expectErr(err, !known, mail.NotFound)
	delete(mm.tokens, d.ID)
}

// countVoters returns the number of voting members other than except.
func (mm *membershipModel) countVoters(except string) int {
	n := 0
	for _, m := range mm.members {
		if m.Node != except && !m.Learner {
			n++
		}
	}
	return n
}

// isLastVoter reports whether node is the only voting member.
func (mm *membershipModel) isLastVoter(node string) bool {
	m, known := mm.members[node]
	return known && !m.Learner && mm.countVoters(node) == 0
}

func (mm *membershipModel) minProtocol() int {
	version := 1 << 20
	for _, m := range mm.members {
		version = min(version, max(1, m.Protocol))
	}
	return version
}

func (mm *membershipModel) admit(a membership.Admit, now mail.Time, r machine.Reply) {
	old, known := mm.members[a.Node]
	tok, hasToken := mm.tokens[a.Token.ID]
	used := slices.ContainsFunc(tok.Used, func(u pki.TokenUse) bool { return u.Node == a.Node && bytes.Equal(u.Key, a.Key) })
	switch {
	case !mm.initialized, known && !bytes.Equal(old.Key, a.Key):
		expectErr(r.Err, true, mail.Conflict)
		return
	case !hasToken, now >= tok.Expires, !used && len(tok.Used) >= tok.MaxUses:
		expectErr(r.Err, true, mail.Denied)
		return
	case known && a.Learner && mm.isLastVoter(a.Node):
		expectErr(r.Err, true, mail.Conflict)
		return
	case !known && len(mm.members) > 0 && max(1, a.Protocol) < mm.minProtocol():
		expectErr(r.Err, true, mail.Denied)
		return
	}
	m := membership.Member{Node: a.Node, Address: a.Address, Learner: a.Learner, Serial: a.Serial, Joined: now, Protocol: a.Protocol, Key: a.Key, NotAfter: a.NotAfter}
	if known {
		m.Joined, m.Serial, m.NotAfter, m.PreviousCerts = old.Joined, old.Serial, old.NotAfter, old.PreviousCerts
		if !renewCert(&m, a.Serial, a.NotAfter, now) {
			expectErr(r.Err, true, mail.Limit)
			return
		}
	}
	got := mustResult[membership.AdmitResult](r)
	if got.AlreadyMember != known || !reflect.DeepEqual(got.Member, m) {
		fail(0, "node %s was admitted as %+v; expected %+v", a.Node, got, m)
	}
	mm.members[a.Node] = m
	if !used {
		tok.Used = append(slices.Clone(tok.Used), a.Token.Used[0])
		mm.tokens[tok.ID] = tok
	}
}

// renewCert records a member's new certificate. It returns false if the member has too many unexpired certificates.
func renewCert(m *membership.Member, serial string, until, now mail.Time) bool {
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

func (mm *membershipModel) putMember(p membership.PutMember, now mail.Time, r machine.Reply) {
	m, known := mm.members[p.Node]
	switch {
	case !known:
		expectErr(r.Err, true, mail.NotFound)
		return
	case !bytes.Equal(m.Key, p.Key):
		expectErr(r.Err, true, mail.Conflict)
		return
	}
	if p.Serial != "" && !renewCert(&m, p.Serial, p.NotAfter, now) {
		expectErr(r.Err, true, mail.Limit)
		return
	}
	if p.Address != "" {
		if p.Learner && mm.isLastVoter(p.Node) {
			expectErr(r.Err, true, mail.Conflict)
			return
		}
		m.Address, m.Site, m.Learner, m.Version, m.Protocol = p.Address, p.Site, p.Learner, p.Version, p.Protocol
	}
	mustResult[membership.Member](r)
	mm.members[p.Node] = m
}

func (mm *membershipModel) removeMember(d membership.RemoveMember, r machine.Reply) {
	m, known := mm.members[d.Node]
	switch {
	case !known:
		expectErr(r.Err, true, mail.NotFound)
		return
	case mm.isLastVoter(d.Node):
		expectErr(r.Err, true, mail.Conflict)
		return
	}
	mustResult[membership.RemoveResult](r)
	delete(mm.members, d.Node)
	for _, e := range append(slices.Clone(m.PreviousCerts), membership.Certificate{Serial: m.Serial, NotAfter: m.NotAfter}) {
		mm.revoked[e.Serial] = revocation{d.Node, e.NotAfter.Add(pki.Backdate)}
	}
	maps.DeleteFunc(mm.tokens, func(_ string, t pki.TokenRecord) bool { return t.UsedBy(d.Node) })
}

// check compares the stored members, tokens, last backup and revocations with the model.
func (mm *membershipModel) check(r kv.Reader, now mail.Time) {
	reader := membership.Reader{R: r}
	members, err := reader.Members()
	must(err)
	if len(members) != len(mm.members) {
		fail(0, "there are %d members and must be %d", len(members), len(mm.members))
	}
	for _, m := range members {
		if !reflect.DeepEqual(m, mm.members[m.Node]) {
			fail(0, "member %s is %+v, and must be %+v", m.Node, m, mm.members[m.Node])
		}
	}
	if mm.initialized && mm.countVoters("") == 0 {
		fail(0, "no member votes")
	}
	tokens, err := reader.Tokens()
	must(err)
	if len(tokens) != len(mm.tokens) {
		fail(0, "there are %d tokens and must be %d", len(tokens), len(mm.tokens))
	}
	for _, t := range tokens {
		if !reflect.DeepEqual(t, mm.tokens[t.ID]) {
			fail(0, "token %s is %+v, and must be %+v", t.ID, t, mm.tokens[t.ID])
		}
		if len(t.Used) > t.MaxUses {
			fail(0, "token %s let in %d nodes instead of %d", t.ID, len(t.Used), t.MaxUses)
		}
	}
	backup, err := reader.LastBackup()
	must(err)
	if !reflect.DeepEqual(backup, mm.backup) {
		fail(0, "the last backup is %+v, and must be %+v", backup, mm.backup)
	}
	names, serials, err := reader.Revoked()
	must(err)
	isRevoked := pki.RevokedSet(names, serials)
	for s, v := range mm.revoked {
		if v.until > now && !isRevoked(pki.Peer{Node: v.node, Serial: s}) {
			fail(0, "certificate %s of %s, which was removed, is believed", s, v.node)
		}
	}
	for _, m := range mm.members {
		for _, e := range append(m.PreviousCerts, membership.Certificate{Serial: m.Serial}) {
			if isRevoked(pki.Peer{Node: m.Node, Serial: e.Serial}) {
				fail(0, "certificate %s of member %s is revoked", e.Serial, m.Node)
			}
		}
	}
}
