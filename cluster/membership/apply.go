package membership

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"bsmtpd/cluster/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Apply writes the authority and the first member; Exists where there is an authority
// of the cluster.
//
// All that is there of another cluster goes. That is what one node is left with that
// was rescued: its rows were cleared beside the log, and the log still tells a node that
// joins later of the old members. From this command on both have the same rows.
func (c Found) Apply(tx kv.Tx, now mail.Time) error {
	var old authority
	there, err := row(tx, []byte(authorityKey), &old)
	if err != nil {
		return err
	}
	if there && old.Cluster == c.Cluster {
		return mail.Fail(mail.Exists, "the cluster already has a CA")
	}
	if err := pki.CheckCluster(c.Cluster); err != nil {
		return err
	}
	if n := len(c.Authority); n == 0 || n > pki.MaxPEM {
		return invalid("the cluster CA has %d bytes; expected 1 to %d", n, pki.MaxPEM)
	}
	m := c.First
	if err := m.check(); err != nil {
		return err
	}
	if m.Learner {
		return mail.Fail(mail.Conflict, fmt.Sprintf("node %s is the first in its cluster and must be a voter; remove node.cluster.learner from its configuration", m.Node))
	}
	m.Joined, m.Earlier = now, nil
	if err := clearRows(tx); err != nil {
		return err
	}
	if err := memberTable.Put(tx, memberKey(m.Node), m); err != nil {
		return err
	}
	return tx.Set([]byte(authorityKey), kv.Encode(authority{Cluster: c.Cluster, PEM: c.Authority}))
}

// clearRows drops all rows of this package.
func clearRows(tx kv.Tx) error {
	var err error
	var keys [][]byte
	for k := range tx.Scan([]byte(Prefix), kv.PrefixEnd([]byte(Prefix)), &err) {
		keys = append(keys, bytes.Clone(k))
	}
	for _, k := range keys {
		if derr := tx.Delete(k); derr != nil {
			return derr
		}
	}
	return err
}

// founded refuses what needs an authority where there is none.
func founded(tx kv.Tx) error {
	v, err := tx.Get([]byte(authorityKey))
	if err == nil && v == nil {
		return mail.Fail(mail.Conflict, "this is a standalone node; to add others, set node.cluster.listen and restart it")
	}
	return err
}

// Apply remembers the token. Tokens that have expired make room. The same token may
// come twice.
func (c PutToken) Apply(tx kv.Tx, now mail.Time) error {
	t := c.Token
	if err := founded(tx); err != nil {
		return err
	}
	if t.ID == "" || len(t.ID) > maxSerial || len(t.Hash) != sha256.Size || t.Uses < 1 || t.Uses > pki.MaxUses || len(t.Used) > 0 {
		return invalid("token %.80q is malformed or not new", t.ID)
	}
	if t.Expires <= now {
		return invalid("the token's expiry time %s is not after the cluster time %s", stamp(t.Expires), stamp(now))
	}
	live, err := dropExpired(tx, now)
	if err != nil {
		return err
	}
	if old, ok := live[t.ID]; ok {
		if bytes.Equal(old.Hash, t.Hash) {
			return nil
		}
		return mail.Fail(mail.Exists, fmt.Sprintf("token %s already exists", t.ID))
	}
	if len(live) >= MaxTokens {
		return mail.Fail(mail.Limit, fmt.Sprintf("the limit of %d active tokens has been reached; run \"bsmtpd cluster token revoke ID\", or wait for one to expire", len(live)))
	}
	return tokenTable.Put(tx, tokenKey(t.ID), t)
}

// dropExpired drops tokens whose time is over, and gives the others.
func dropExpired(tx kv.Tx, now mail.Time) (map[string]pki.TokenRecord, error) {
	live := map[string]pki.TokenRecord{}
	tokens, err := Reader{R: tx}.Tokens()
	if passing(err) != nil {
		return nil, err
	}
	for _, t := range tokens {
		if t.Expires > now {
			live[t.ID] = t
		} else if err := tx.Delete(tokenKey(t.ID)); err != nil {
			return nil, err
		}
	}
	return live, nil
}

// Apply withdraws the token; NotFound where there is none.
func (c DropToken) Apply(tx kv.Tx) error {
	v, err := tx.Get(tokenKey(c.ID))
	if err != nil {
		return err
	}
	if v == nil {
		return mail.Fail(mail.NotFound, fmt.Sprintf("there is no token %.80s; it was revoked or has expired", c.ID))
	}
	return tx.Delete(tokenKey(c.ID))
}

// Apply lets the node in, if the token still does and the name is not another's. Both
// were asked before, by the rows of that moment (pki.Authority.Admit): two nodes
// that come at once with one token for one were both told yes, and the second of them
// is told no here.
func (c Admit) Apply(tx kv.Tx, now mail.Time) (Admitted, error) {
	m := Member{Node: c.Node, Address: c.Address, Site: c.Site, Learner: c.Learner, Serial: c.Serial, Joined: now,
		Version: c.Version, Speaks: c.Speaks, Key: c.Key, Until: c.Until}
	if err := founded(tx); err != nil {
		return Admitted{}, err
	}
	if err := m.check(); err != nil {
		return Admitted{}, err
	}
	old, again, err := Reader{R: tx}.Member(c.Node)
	if err != nil {
		return Admitted{}, err
	}
	if again && !bytes.Equal(old.Key, c.Key) {
		return Admitted{}, mail.Fail(mail.Conflict, fmt.Sprintf("another node has just joined as %s; choose a different node.name", c.Node))
	}
	if err := c.use(tx, now); err != nil {
		return Admitted{}, err
	}
	if again {
		m.Joined, m.Serial, m.Until, m.Earlier = old.Joined, old.Serial, old.Until, old.Earlier
		if err := m.renew(Certificate{c.Serial, c.Until}, now); err != nil {
			return Admitted{}, err
		}
		if err := checkVoters(tx, m.Node, m.Learner); err != nil {
			return Admitted{}, err
		}
	} else if err := checkNew(tx, m, now); err != nil {
		return Admitted{}, err
	}
	return Admitted{Member: m, Again: again}, memberTable.Put(tx, memberKey(m.Node), m)
}

// use notes the use of the token, if it lets this node in.
func (c Admit) use(tx kv.Tx, now mail.Time) error {
	mine := func(u pki.TokenUse) bool { return u.Node == c.Node && bytes.Equal(u.Key, c.Key) }
	at := slices.IndexFunc(c.Token.Used, mine)
	if at < 0 {
		return invalid("the token %.80q was not used by node %s", c.Token.ID, c.Node)
	}
	t, ok, err := Reader{R: tx}.Token(c.Token.ID)
	switch {
	case err != nil:
		return err
	case !ok || !bytes.Equal(t.Hash, c.Token.Hash):
		return &pki.Refusal{Reason: pki.BadToken, Text: fmt.Sprintf("token %.80s was revoked; create a new one with \"bsmtpd cluster token\" on a member", c.Token.ID)}
	case now >= t.Expires:
		return &pki.Refusal{Reason: pki.Expired, Text: fmt.Sprintf("token %s expired at %s; create a new one with \"bsmtpd cluster token\" on a member", t.ID, stamp(t.Expires))}
	case slices.ContainsFunc(t.Used, mine):
		return nil
	case len(t.Used) >= t.Uses:
		return &pki.Refusal{Reason: pki.Spent, Text: fmt.Sprintf("token %s has just been used by node %s; create a new one with \"bsmtpd cluster token\" on a member", t.ID, t.Used[len(t.Used)-1].Node)}
	}
	t.Used = append(t.Used, c.Token.Used[at])
	return tokenTable.Put(tx, tokenKey(t.ID), t)
}

// checkNew refuses a node for which there is no room, that says it is where another is,
// as a copied configuration does, or whose build the others have
// left behind: it would meet commands and rows that it cannot read.
func checkNew(tx kv.Tx, m Member, now mail.Time) error {
	members, err := Reader{R: tx}.Members()
	if passing(err) != nil {
		return err
	}
	if len(members) >= MaxMembers {
		return mail.Fail(mail.Limit, fmt.Sprintf("the cluster has reached the limit of %d members; remove one first with \"bsmtpd cluster remove NODE\"", len(members)))
	}
	if at := slices.IndexFunc(members, func(o Member) bool { return o.Address == m.Address }); at >= 0 {
		return mail.Fail(mail.Conflict, fmt.Sprintf("node %s already uses %s, so node %s would be unreachable; "+
			"check node.cluster.listen and advertise on %s, or remove %s first if it no longer exists",
			members[at].Node, m.Address, m.Node, m.Node, members[at].Node))
	}
	if level, _, err := (Reader{R: tx}).Speaks(m.level()); passing(err) != nil {
		return err
	} else if m.level() < level {
		return mail.Fail(mail.Denied, fmt.Sprintf("node %s runs an older build (%s) than all members and cannot read their data; upgrade it", m.Node, orUnknown(m.Version)))
	}
	return checkRoom(tx, members, now)
}

// checkRoom keeps a place in the list of revocations for each certificate that could
// come to stand there, so that a removal always finds room.
func checkRoom(tx kv.Tx, members []Member, now mail.Time) error {
	revoked, err := dropOld(tx, now)
	if err != nil {
		return err
	}
	if most := MaxRevoked - (len(members)+1)*(MaxEarlier+1); revoked > most {
		return mail.Fail(mail.Limit, fmt.Sprintf("too many nodes were removed recently: %d revoked certificates are still valid; wait until some expire, which takes at most %s", revoked, pki.NodeLife))
	}
	return nil
}

// dropOld drops revocations of certificates that have expired for every clock, and
// counts the others.
func dropOld(tx kv.Tx, now mail.Time) (int, error) {
	n := 0
	var old []string
	revocations, err := revocationTable.List(tx)
	for _, v := range revocations {
		if v.Until <= now {
			old = append(old, v.Serial)
		} else {
			n++
		}
	}
	if passing(err) != nil {
		return 0, err
	}
	for _, serial := range old {
		if err := tx.Delete(revokedKey(serial)); err != nil {
			return 0, err
		}
	}
	return n, nil
}

// renew gives the member its next certificate.
func (m *Member) renew(c Certificate, now mail.Time) error {
	if c.Serial == m.Serial {
		return nil
	}
	earlier := slices.DeleteFunc(slices.Clone(m.Earlier), func(e Certificate) bool { return expired(e.Until) <= now })
	if slices.ContainsFunc(earlier, func(e Certificate) bool { return e.Serial == c.Serial }) {
		return nil // said again, and a newer one came between
	}
	if len(earlier) >= MaxEarlier {
		return mail.Fail(mail.Limit, fmt.Sprintf("node %s has been issued %d unexpired certificates; find out why it loses them, or remove it and join again", m.Node, len(earlier)+1))
	}
	m.Earlier = append(earlier, Certificate{m.Serial, m.Until})
	m.Serial, m.Until = c.Serial, c.Until
	return nil
}

// expired is when no clock that is right enough believes a certificate any more.
func expired(until mail.Time) mail.Time { return until.Add(pki.Backdate) }

// Apply changes the member. Only the one with the same key does so: not a process of
// an earlier node of that name. What changes nothing writes nothing.
func (c PutMember) Apply(tx kv.Tx, now mail.Time) (Member, error) {
	old, ok, err := Reader{R: tx}.Member(c.Node)
	if err != nil {
		return Member{}, err
	}
	if !ok {
		return Member{}, noMember(c.Node)
	}
	if !bytes.Equal(old.Key, c.Key) {
		return Member{}, mail.Fail(mail.Conflict, fmt.Sprintf("this node was removed, and member %s now has a different key; move this node's data directory aside and join with a new token", c.Node))
	}
	m := old
	if c.Address != "" {
		m.Address, m.Site, m.Learner, m.Version, m.Speaks = c.Address, c.Site, c.Learner, c.Version, c.Speaks
	}
	if c.Serial != "" {
		next := Certificate{c.Serial, c.Until}
		if err := next.check(c.Node); err != nil {
			return Member{}, err
		}
		if err := m.renew(next, now); err != nil {
			return Member{}, err
		}
	}
	if err := m.check(); err != nil {
		return Member{}, err
	}
	if err := checkVoters(tx, m.Node, m.Learner); err != nil {
		return Member{}, err
	}
	before, after := kv.Encode(old), kv.Encode(m)
	if bytes.Equal(before, after) {
		return m, nil
	}
	return m, tx.Set(memberKey(m.Node), after)
}

// checkVoters refuses a change after which nobody votes: node goes, or becomes a
// learner.
func checkVoters(tx kv.Tx, node string, goes bool) error {
	if !goes {
		return nil
	}
	members, err := Reader{R: tx}.Members()
	if passing(err) != nil {
		return err
	}
	was := slices.ContainsFunc(members, func(m Member) bool { return m.Node == node && !m.Learner })
	left := slices.ContainsFunc(members, func(m Member) bool { return m.Node != node && !m.Learner })
	if was && !left {
		return mail.Fail(mail.Conflict, fmt.Sprintf("node %s is the last voter; add another node or promote a learner first", node))
	}
	return nil
}

// Apply removes the member: its name is free, and its certificates are revoked until
// they have expired. NotFound where there is none.
func (c RemoveMember) Apply(tx kv.Tx, now mail.Time) (Removed, error) {
	m, ok, err := Reader{R: tx}.Member(c.Node)
	damaged := undecodable(err)
	switch {
	case err != nil && !damaged:
		return Removed{}, err
	case err == nil && !ok:
		return Removed{}, noMember(c.Node)
	}
	if err := checkVoters(tx, c.Node, true); err != nil {
		return Removed{}, err
	}
	certificates := append(slices.Clone(m.Earlier), Certificate{m.Serial, m.Until})
	if damaged {
		// Which certificates it has nobody knows. No name is revoked while somebody
		// has it, so this counts until the name is taken again.
		certificates = []Certificate{{"of " + c.Node, now.Add(pki.NodeLife)}}
		m = Member{Node: c.Node}
		if err := kv.SetAside(tx, memberKey(c.Node), int64(now)); err != nil {
			return Removed{}, err
		}
	}
	for _, e := range certificates {
		if err := revocationTable.Put(tx, revokedKey(e.Serial), revocation{Node: c.Node, Until: expired(e.Until)}); err != nil {
			return Removed{}, err
		}
	}
	if _, err := dropOld(tx, now); err != nil {
		return Removed{}, err
	}
	tokens, err := withdraw(tx, func(t pki.TokenRecord) bool { return t.LetIn(c.Node) })
	if err != nil {
		return Removed{}, err
	}
	return Removed{Member: m, Tokens: tokens}, tx.Delete(memberKey(c.Node))
}

// withdraw drops the tokens that let a node in: it could come again with them
// (pki.TokenRecord.Redeem).
func withdraw(tx kv.Tx, which func(pki.TokenRecord) bool) (ids []string, err error) {
	tokens, err := Reader{R: tx}.Tokens()
	if passing(err) != nil {
		return nil, err
	}
	for _, t := range tokens {
		if which(t) {
			ids = append(ids, t.ID)
			if err := tx.Delete(tokenKey(t.ID)); err != nil {
				return nil, err
			}
		}
	}
	return ids, nil
}

func stamp(t mail.Time) string { return t.Std().Format(time.RFC3339) }

func orUnknown(s string) string {
	if s == "" {
		return "unknown version"
	}
	return s
}
