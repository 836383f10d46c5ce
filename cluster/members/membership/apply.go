package membership

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Apply stores the CA and the first member. It returns mail.Exists if this cluster already has a CA.
//
// It first deletes all membership records of any other cluster. This matters after a rescue: the rescued node
// cleared those records outside the log, but a node that joins later recreates them by replaying the log. After
// this command, both nodes have the same records.
func (c InitCluster) Apply(tx kv.Tx, now mail.Time) error {
	var old authority
	exists, err := getRecord(tx, []byte(authorityKey), &old)
	if err != nil {
		return err
	}
	if exists && old.Cluster == c.Cluster {
		return mail.Fail(mail.Exists, "the cluster already has a CA")
	}
	if err := pki.CheckCluster(c.Cluster); err != nil {
		return err
	}
	if n := len(c.Authority); n == 0 || n > pki.MaxPEM {
		return invalidError("the cluster CA has %d bytes; expected 1 to %d", n, pki.MaxPEM)
	}
	m := c.FirstMember
	if err := m.check(); err != nil {
		return err
	}
	if m.Learner {
		return mail.Failf(mail.Conflict, "node %s is the first in its cluster and must be a voter; remove node.cluster.learner from its configuration", m.Node)
	}
	m.Joined, m.PreviousCerts = now, nil
	if err := deleteAll(tx); err != nil {
		return err
	}
	if err := memberTable.Put(tx, memberKey(m.Node), m); err != nil {
		return err
	}
	return tx.Set([]byte(authorityKey), kv.Encode(authority{Cluster: c.Cluster, PEM: c.Authority}))
}

// deleteAll deletes all records of this package.
func deleteAll(tx kv.Tx) error {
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

// requireCA returns an error if no CA is stored, which means that the node is standalone.
func requireCA(tx kv.Tx) error {
	v, err := tx.Get([]byte(authorityKey))
	if err == nil && v == nil {
		return mail.Fail(mail.Conflict, "this is a standalone node; to add others, set node.cluster.listen and restart it")
	}
	return err
}

// Apply prunes the expired tokens and stores the new one. Storing the same token again is not an error.
func (c PutToken) Apply(tx kv.Tx, now mail.Time) error {
	t := c.Token
	if err := requireCA(tx); err != nil {
		return err
	}
	if t.ID == "" || len(t.ID) > maxSerial || len(t.Hash) != sha256.Size || t.MaxUses < 1 || t.MaxUses > pki.MaxUses || len(t.Used) > 0 {
		return invalidError("token %.80q is malformed or not new", t.ID)
	}
	if t.Expires <= now {
		return invalidError("the token's expiry time %s is not after the cluster time %s", formatTime(t.Expires), formatTime(now))
	}
	live, err := pruneTokens(tx, now)
	if err != nil {
		return err
	}
	if old, ok := live[t.ID]; ok {
		if bytes.Equal(old.Hash, t.Hash) {
			return nil
		}
		return mail.Failf(mail.Exists, "token %s already exists", t.ID)
	}
	if len(live) >= MaxTokens {
		return mail.Failf(mail.Limit, "the limit of %d active tokens has been reached; run \"bsmtpd cluster token revoke ID\", or wait for one to expire", len(live))
	}
	return tokenTable.Put(tx, tokenKey(t.ID), t)
}

// pruneTokens deletes the expired tokens and returns the others by ID.
func pruneTokens(tx kv.Tx, now mail.Time) (map[string]pki.TokenRecord, error) {
	live := map[string]pki.TokenRecord{}
	tokens, err := Reader{R: tx}.Tokens()
	if mail.IgnoreUndecodable(err) != nil {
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

// Apply deletes the token. It returns mail.NotFound if there is no such token.
func (c RevokeToken) Apply(tx kv.Tx) error {
	v, err := tx.Get(tokenKey(c.ID))
	if err != nil {
		return err
	}
	if v == nil {
		return mail.Failf(mail.NotFound, "there is no token %.80s; it was revoked or has expired", c.ID)
	}
	return tx.Delete(tokenKey(c.ID))
}

// Apply adds the node as a member, provided that the token is still usable and no other node has the name.
// pki.Authority.Admit has checked both, but against an earlier state. If two nodes race for a single-use token,
// both pass that check, and the second is rejected here.
func (c Admit) Apply(tx kv.Tx, now mail.Time) (AdmitResult, error) {
	m := Member{Node: c.Node, Address: c.Address, Site: c.Site, Learner: c.Learner, Serial: c.Serial, Joined: now,
		Version: c.Version, Protocol: c.Protocol, Key: c.Key, NotAfter: c.NotAfter}
	if err := requireCA(tx); err != nil {
		return AdmitResult{}, err
	}
	if err := m.check(); err != nil {
		return AdmitResult{}, err
	}
	old, isMember, err := Reader{R: tx}.Member(c.Node)
	if err != nil {
		return AdmitResult{}, err
	}
	if isMember && !bytes.Equal(old.Key, c.Key) {
		return AdmitResult{}, mail.Failf(mail.Conflict, "another node has just joined as %s; choose a different node.name", c.Node)
	}
	if err := c.redeemToken(tx, now); err != nil {
		return AdmitResult{}, err
	}
	if isMember {
		m.Joined, m.Serial, m.NotAfter, m.PreviousCerts = old.Joined, old.Serial, old.NotAfter, old.PreviousCerts
		if err := m.renew(Certificate{c.Serial, c.NotAfter}, now); err != nil {
			return AdmitResult{}, err
		}
		if err := checkVoters(tx, m.Node, m.Learner); err != nil {
			return AdmitResult{}, err
		}
	} else if err := checkNewMember(tx, m, now); err != nil {
		return AdmitResult{}, err
	}
	return AdmitResult{Member: m, AlreadyMember: isMember}, memberTable.Put(tx, memberKey(m.Node), m)
}

// redeemToken checks that the token admits this node, and records the use.
func (c Admit) redeemToken(tx kv.Tx, now mail.Time) error {
	usedByNode := func(u pki.TokenUse) bool { return u.Node == c.Node && bytes.Equal(u.Key, c.Key) }
	i := slices.IndexFunc(c.Token.Used, usedByNode)
	if i < 0 {
		return invalidError("the token %.80q was not used by node %s", c.Token.ID, c.Node)
	}
	t, ok, err := Reader{R: tx}.Token(c.Token.ID)
	switch {
	case err != nil:
		return err
	case !ok || !bytes.Equal(t.Hash, c.Token.Hash):
		return &pki.AuthError{Reason: pki.BadToken, Text: fmt.Sprintf("token %.80s was revoked; create a new one with \"bsmtpd cluster token\" on a member", c.Token.ID)}
	case now >= t.Expires:
		return &pki.AuthError{Reason: pki.TokenExpired, Text: fmt.Sprintf("token %s expired at %s; create a new one with \"bsmtpd cluster token\" on a member", t.ID, formatTime(t.Expires))}
	case slices.ContainsFunc(t.Used, usedByNode):
		return nil
	case len(t.Used) >= t.MaxUses:
		return &pki.AuthError{Reason: pki.TokenExhausted, Text: fmt.Sprintf("token %s has just been used by node %s; create a new one with \"bsmtpd cluster token\" on a member", t.ID, t.Used[len(t.Used)-1].Node)}
	}
	t.Used = append(t.Used, c.Token.Used[i])
	return tokenTable.Put(tx, tokenKey(t.ID), t)
}

// checkNewMember rejects a joining node if:
//   - the member list or the revocation list is full;
//   - another member has the same address, as happens with a copied configuration;
//   - its protocol version is lower than that of every member, so that it would receive commands and records that
//     it cannot read.
func checkNewMember(tx kv.Tx, m Member, now mail.Time) error {
	members, err := Reader{R: tx}.Members()
	if mail.IgnoreUndecodable(err) != nil {
		return err
	}
	if len(members) >= MaxMembers {
		return mail.Failf(mail.Limit, "the cluster has reached the limit of %d members; remove one first with \"bsmtpd cluster remove NODE\"", len(members))
	}
	if i := slices.IndexFunc(members, func(o Member) bool { return o.Address == m.Address }); i >= 0 {
		return mail.Failf(mail.Conflict, "node %s already uses %s, so node %s would be unreachable; "+
			"check node.cluster.listen and advertise on %s, or remove %s first if it no longer exists",
			members[i].Node, m.Address, m.Node, m.Node, members[i].Node)
	}
	if protocol, _, err := (Reader{R: tx}).CommonProtocol(m.effectiveProtocol()); mail.IgnoreUndecodable(err) != nil {
		return err
	} else if m.effectiveProtocol() < protocol {
		return mail.Failf(mail.Denied, "node %s runs an older build (%s) than all members and cannot read their data; upgrade it", m.Node, orUnknown(m.Version))
	}
	return checkRevocationCapacity(tx, members, now)
}

// checkRevocationCapacity checks that the revocation list could hold all certificates of the members and of one
// more node. This ensures that removing a member never exceeds MaxRevoked.
func checkRevocationCapacity(tx kv.Tx, members []Member, now mail.Time) error {
	revoked, err := pruneRevocations(tx, now)
	if err != nil {
		return err
	}
	if limit := MaxRevoked - (len(members)+1)*(MaxPreviousCerts+1); revoked > limit {
		return mail.Failf(mail.Limit, "too many nodes were removed recently: %d revoked certificates are still valid; wait until some expire, which takes at most %s", revoked, pki.NodeCertLifetime)
	}
	return nil
}

// pruneRevocations deletes the revocations of certificates that have expired, allowing for clock skew. It returns
// the number of revocations left.
func pruneRevocations(tx kv.Tx, now mail.Time) (int, error) {
	n := 0
	var expiredSerials []string
	revocations, err := revocationTable.List(tx)
	for _, v := range revocations {
		if v.Until <= now {
			expiredSerials = append(expiredSerials, v.Serial)
		} else {
			n++
		}
	}
	if mail.IgnoreUndecodable(err) != nil {
		return 0, err
	}
	for _, serial := range expiredSerials {
		if err := tx.Delete(revokedKey(serial)); err != nil {
			return 0, err
		}
	}
	return n, nil
}

// renew makes c the member's current certificate, and moves the previous one to PreviousCerts.
func (m *Member) renew(c Certificate, now mail.Time) error {
	if c.Serial == m.Serial {
		return nil
	}
	previous := slices.DeleteFunc(slices.Clone(m.PreviousCerts), func(e Certificate) bool { return expiryWithSkew(e.NotAfter) <= now })
	if slices.ContainsFunc(previous, func(e Certificate) bool { return e.Serial == c.Serial }) {
		return nil // a repeated command for a certificate that has since been replaced
	}
	if len(previous) >= MaxPreviousCerts {
		return mail.Failf(mail.Limit, "node %s has been issued %d unexpired certificates; find out why it loses them, or remove it and join again", m.Node, len(previous)+1)
	}
	m.PreviousCerts = append(previous, Certificate{m.Serial, m.NotAfter})
	m.Serial, m.NotAfter = c.Serial, c.NotAfter
	return nil
}

// expiryWithSkew returns the time at which a certificate has expired on every node whose clock skew is within
// pki.Backdate.
func expiryWithSkew(until mail.Time) mail.Time { return until.Add(pki.Backdate) }

// Apply updates the member and returns its record. c.Key must match the member's key, which excludes a former node
// with the same name. If nothing changes, nothing is written.
func (c PutMember) Apply(tx kv.Tx, now mail.Time) (Member, error) {
	old, ok, err := Reader{R: tx}.Member(c.Node)
	if err != nil {
		return Member{}, err
	}
	if !ok {
		return Member{}, noMemberError(c.Node)
	}
	if !bytes.Equal(old.Key, c.Key) {
		return Member{}, mail.Failf(mail.Conflict, "this node was removed, and member %s now has a different key; move this node's data directory aside and join with a new token", c.Node)
	}
	m := old
	if c.Address != "" {
		m.Address, m.Site, m.Learner, m.Version, m.Protocol = c.Address, c.Site, c.Learner, c.Version, c.Protocol
	}
	if c.Serial != "" {
		next := Certificate{c.Serial, c.NotAfter}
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

// checkVoters rejects a change that would leave the cluster without a voter. losesVote is true if node is being
// removed or becomes a learner.
func checkVoters(tx kv.Tx, node string, losesVote bool) error {
	if !losesVote {
		return nil
	}
	members, err := Reader{R: tx}.Members()
	if mail.IgnoreUndecodable(err) != nil {
		return err
	}
	isVoter := slices.ContainsFunc(members, func(m Member) bool { return m.Node == node && !m.Learner })
	hasOtherVoter := slices.ContainsFunc(members, func(m Member) bool { return m.Node != node && !m.Learner })
	if isVoter && !hasOtherVoter {
		return mail.Failf(mail.Conflict, "node %s is the last voter; add another node or promote a learner first", node)
	}
	return nil
}

// Apply removes the member, which frees its name, and revokes its certificates until they expire. It returns
// mail.NotFound if there is no such member.
func (c RemoveMember) Apply(tx kv.Tx, now mail.Time) (RemoveResult, error) {
	m, ok, err := Reader{R: tx}.Member(c.Node)
	damaged := mail.IsUndecodable(err)
	switch {
	case err != nil && !damaged:
		return RemoveResult{}, err
	case err == nil && !ok:
		return RemoveResult{}, noMemberError(c.Node)
	}
	if err := checkVoters(tx, c.Node, true); err != nil {
		return RemoveResult{}, err
	}
	certificates := append(slices.Clone(m.PreviousCerts), Certificate{m.Serial, m.NotAfter})
	if damaged {
		// The serial numbers are unknown, so store a placeholder that revokes the node by name. The name of a
		// current member is never revoked, so this is effective only until the name is reused.
		certificates = []Certificate{{"of " + c.Node, now.Add(pki.NodeCertLifetime)}}
		m = Member{Node: c.Node}
		if err := kv.SetAside(tx, memberKey(c.Node), int64(now)); err != nil {
			return RemoveResult{}, err
		}
	}
	for _, e := range certificates {
		if err := revocationTable.Put(tx, revokedKey(e.Serial), revocation{Node: c.Node, Until: expiryWithSkew(e.NotAfter)}); err != nil {
			return RemoveResult{}, err
		}
	}
	if _, err := pruneRevocations(tx, now); err != nil {
		return RemoveResult{}, err
	}
	tokens, err := revokeTokens(tx, func(t pki.TokenRecord) bool { return t.UsedBy(c.Node) })
	if err != nil {
		return RemoveResult{}, err
	}
	return RemoveResult{Member: m, Tokens: tokens}, tx.Delete(memberKey(c.Node))
}

// revokeTokens deletes the matching tokens and returns their IDs. A removed node could otherwise rejoin with the
// token that admitted it (see pki.TokenRecord.Redeem).
func revokeTokens(tx kv.Tx, match func(pki.TokenRecord) bool) (ids []string, err error) {
	tokens, err := Reader{R: tx}.Tokens()
	if mail.IgnoreUndecodable(err) != nil {
		return nil, err
	}
	for _, t := range tokens {
		if match(t) {
			ids = append(ids, t.ID)
			if err := tx.Delete(tokenKey(t.ID)); err != nil {
				return nil, err
			}
		}
	}
	return ids, nil
}

func formatTime(t mail.Time) string { return t.Std().Format(time.RFC3339) }

func orUnknown(s string) string {
	if s == "" {
		return "unknown version"
	}
	return s
}
