package membership

import (
	"slices"

	"bsmtpd/cluster/pki"
	"bsmtpd/internal/kv"
)

// Reader reads the rows.
type Reader struct{ R kv.Reader }

// Authority is the cluster's authority with its private key, as
// pki.Authority.MarshalPEM wrote it; ok is false before Found.
func (r Reader) Authority() (pem []byte, ok bool, err error) {
	var a authority
	ok, err = getRecord(r.R, []byte(authorityKey), &a)
	return a.PEM, ok, err
}

// Members are the members by name. Rows that do not decode are left out and are the
// error, of kind Broken; the others are good.
func (r Reader) Members() (out []Member, err error) {
	return memberTable.List(r.R)
}

// DamagedMembers names the members whose rows do not decode.
func (r Reader) DamagedMembers() (nodes []string, err error) {
	for k, v := range r.R.Scan([]byte(memberPrefix), kv.PrefixEnd([]byte(memberPrefix)), &err) {
		if decode(k, v, new(Member)) != nil {
			nodes = append(nodes, string(k[len(memberPrefix):]))
		}
	}
	return nodes, err
}

// Member is one member.
func (r Reader) Member(node string) (m Member, ok bool, err error) {
	ok, err = getRecord(r.R, memberKey(node), &m)
	return m, ok, err
}

// Token is the record of a token, for pki.Authority.Admit.
func (r Reader) Token(id string) (t pki.TokenRecord, ok bool, err error) {
	ok, err = getRecord(r.R, tokenKey(id), &t)
	return t, ok, err
}

// Tokens are those that were not withdrawn, by id; some of them may have expired.
// About rows that do not decode see Members.
func (r Reader) Tokens() (out []pki.TokenRecord, err error) {
	return tokenTable.List(r.R)
}

// Revoked says which certificates are not believed any more, for pki.RevokedSet:
// those with the serials, and any of a node that was removed and has not come back.
// Both lists are in order and hold only what could still be valid. About rows that
// do not decode see Members.
func (r Reader) Revoked() (names, serials []string, err error) {
	revocations, err := revocationTable.List(r.R)
	for _, v := range revocations {
		serials = append(serials, v.Serial)
		names = append(names, v.Node)
	}
	if ignoreUndecodable(err) != nil {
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

// CommonProtocol is the newest level of commands that every member knows, and a member that
// knows no newer one. own is this build's: it counts where there are no members.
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

// effectiveProtocol is Speaks of a build that says it, and of those before.
func (m Member) effectiveProtocol() int { return max(m.Protocol, 1) }
