package membership

import (
	"slices"
	"time"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Reader reads the membership records.
type Reader struct{ R kv.Reader }

// Authority returns the cluster CA and its private key, as encoded by pki.Authority.MarshalPEM. ok is false before
// InitCluster has been applied.
func (r Reader) Authority() (pem []byte, ok bool, err error) {
	var a authority
	ok, err = getRecord(r.R, []byte(authorityKey), &a)
	return a.PEM, ok, err
}

// Members returns the members, sorted by name. If some records do not decode, it returns the other members together
// with a mail.Broken error.
func (r Reader) Members() (out []Member, err error) {
	return memberTable.List(r.R)
}

// HasTurn reports whether it is a node's turn, if the members take turns of the given length. A single node always has it.
func (r Reader) HasTurn(node string, now mail.Time, length time.Duration) bool {
	members, err := r.Members()
	if len(members) <= 1 {
		return err == nil
	}
	return members[int(now.Sub(0)/length)%len(members)].Node == node
}

// DamagedMembers returns the names of the members whose records do not decode.
func (r Reader) DamagedMembers() (nodes []string, err error) {
	for k, v := range r.R.Scan([]byte(memberPrefix), kv.PrefixEnd([]byte(memberPrefix)), &err) {
		if decode(k, v, new(Member)) != nil {
			nodes = append(nodes, string(k[len(memberPrefix):]))
		}
	}
	return nodes, err
}

// Member returns the named member. ok is false if there is none.
func (r Reader) Member(node string) (m Member, ok bool, err error) {
	ok, err = getRecord(r.R, memberKey(node), &m)
	return m, ok, err
}

// Token returns the record of a join token, for use with pki.Authority.Admit. ok is false if there is none.
func (r Reader) Token(id string) (t pki.TokenRecord, ok bool, err error) {
	ok, err = getRecord(r.R, tokenKey(id), &t)
	return t, ok, err
}

// Tokens returns the unrevoked tokens, sorted by ID. Some may have expired. Undecodable records are handled as in
// Members.
func (r Reader) Tokens() (out []pki.TokenRecord, err error) {
	return tokenTable.List(r.R)
}

// Revoked returns the arguments for pki.RevokedSet: the names of removed nodes that have not rejoined, and the
// serial numbers of revoked certificates. Both lists are sorted. Revocations are pruned after their certificates
// expire. Undecodable records are handled as in Members.
func (r Reader) Revoked() (names, serials []string, err error) {
	revocations, err := revocationTable.List(r.R)
	for _, v := range revocations {
		serials = append(serials, v.Serial)
		names = append(names, v.Node)
	}
	if mail.IgnoreUndecodable(err) != nil {
		return nil, nil, err
	}
	slices.Sort(names)
	names = slices.Compact(names)
	var out []string
	for _, n := range names {
		v, gerr := r.R.Get(memberKey(n))
		if gerr != nil {
			return nil, nil, gerr
		}
		if v == nil {
			out = append(out, n)
		}
	}
	return out, serials, err
}

// CommonProtocol returns the newest protocol version that all members support, and a member that supports no newer
// one. If there are no members, it returns fallback, which is typically this build's version.
func (r Reader) CommonProtocol(fallback int) (protocol int, node string, err error) {
	members, err := r.Members()
	if len(members) == 0 {
		return fallback, "", err
	}
	for _, m := range members {
		if p := m.effectiveProtocol(); node == "" || p < protocol {
			protocol, node = p, m.Node
		}
	}
	return protocol, node, err
}

// effectiveProtocol returns m.Protocol, or 1 if the member's build is too old to advertise a version.
func (m Member) effectiveProtocol() int { return max(m.Protocol, 1) }
