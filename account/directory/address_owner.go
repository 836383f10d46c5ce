package directory

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// This file decides who may have an IP address, for commands, imports, moves and restores. An address has one owner.
// Only an operator's command may put a server inside another account's relay network, or a network around other
// accounts' addresses, because that changes the account under which a host's mail is sent.

// AddressOwnerVersion is the first protocol version that compares claims of different kinds.
const AddressOwnerVersion = 23

// ClaimKind is a way in which an account has IP addresses.
type ClaimKind string

// The kinds of claim, as they are named in messages.
const (
	FixedAddress  ClaimKind = "address"
	RelayNetwork  ClaimKind = "relay network"
	SendingServer ClaimKind = "sending server"
)

// Claim is an account's use of an IP address or network.
type Claim struct {
	Login mail.Login
	Kind  ClaimKind
	Range netip.Prefix // never IPv4-mapped

	ByCode   bool // a server that only a one-time code has verified
	Reserved bool // the account is moving to this cluster
}

// AddressClaim returns the claim to a single address.
func AddressClaim(login mail.Login, kind ClaimKind, a netip.Addr) Claim {
	a = a.WithZone("").Unmap()
	return Claim{Login: login, Kind: kind, Range: netip.PrefixFrom(a, a.BitLen())}
}

// String returns the kind and the address or network.
func (c Claim) String() string {
	if c.Kind == RelayNetwork {
		return fmt.Sprintf("%s %s", c.Kind, c.Range)
	}
	return fmt.Sprintf("%s %s", c.Kind, c.Range.Addr())
}

// ServerIndex reads the registered sending servers and the groups. It is implemented by relay.Reader.
type ServerIndex interface {
	// ServersIn iterates over the servers whose address is in a network.
	ServersIn(n netip.Prefix, err *error) iter.Seq[Claim]
	// HasServers reports whether a login has servers or sending accounts.
	HasServers(login mail.Login) (bool, error)
	// HasGroup reports whether an address is a group that the account's owner manages.
	HasGroup(login mail.Login, address mail.Address) (bool, error)
}

// ScanAddresses iterates over an index whose keys are a prefix and an IP address, and whose values are logins. It
// yields a claim for each address in n. Unless n is a single address, it reads the whole index.
func ScanAddresses(r kv.Reader, prefix string, kind ClaimKind, n netip.Prefix, errp *error) iter.Seq[Claim] {
	return func(yield func(Claim) bool) {
		if n.IsSingleIP() {
			login, err := readOwner(r, n.Addr().Unmap().AppendTo([]byte(prefix)))
			if *errp = cmp.Or(*errp, err); login != "" {
				yield(AddressClaim(login, kind, n.Addr()))
			}
			return
		}
		keys := kv.Prefix(prefix)
		for k, v := range r.Scan(keys.From, keys.To, errp) {
			if a, err := netip.ParseAddr(string(k[len(prefix):])); err == nil && n.Contains(a) && !yield(AddressClaim(mail.Login(v), kind, a)) {
				return
			}
		}
	}
}

// fixedAddressClaims iterates over the fixed addresses in n. index is empty, or reservedPrefix.
func (r Reader) fixedAddressClaims(index string, n netip.Prefix, err *error) iter.Seq[Claim] {
	return ScanAddresses(r.R, index+addressPrefix, FixedAddress, n, err)
}

// networkClaims iterates over the relay networks that overlap n. index is as for fixedAddressClaims. The networks in
// one index never overlap, so only the last network that starts before n can contain it.
func (r Reader) networkClaims(index string, n netip.Prefix, errp *error) iter.Seq[Claim] {
	return func(yield func(Claim) bool) {
		keys, start := kv.Prefix(index+relayNetworkPrefix), joinKey(index, string(relayNetworkKey(n)))
		claim := func(key, login []byte) Claim {
			return Claim{Login: mail.Login(login), Kind: RelayNetwork, Range: parseRelayNetworkKey(key[min(len(index), len(key)):])}
		}
		key, login, err := r.R.Last(keys.From, start)
		*errp = cmp.Or(*errp, err)
		if outer := claim(key, login); outer.Range.Overlaps(n) && !yield(outer) {
			return
		}
		for key, login := range r.R.Scan(start, keys.To, errp) {
			if inner := claim(key, login); !inner.Range.Overlaps(n) || !yield(inner) {
				return
			}
		}
	}
}

// Claims returns the claims of the given kinds that overlap n, followed by the reservations.
func (r Reader) Claims(n netip.Prefix, kinds ...ClaimKind) (claims []Claim, err error) {
	for _, index := range [...]string{"", reservedPrefix} {
		first := len(claims)
		for _, kind := range kinds {
			switch {
			case kind == FixedAddress:
				claims = slices.AppendSeq(claims, r.fixedAddressClaims(index, n, &err))
			case kind == RelayNetwork:
				claims = slices.AppendSeq(claims, r.networkClaims(index, n, &err))
			case index != "":
				claims = slices.AppendSeq(claims, ScanAddresses(r.R, index+reservedServerTag, kind, n, &err))
			case r.Servers != nil:
				claims = slices.AppendSeq(claims, r.Servers.ServersIn(n, &err))
			}
			if err != nil {
				return nil, err
			}
		}
		for i := first; i < len(claims); i++ {
			claims[i].Reserved = index != ""
		}
	}
	return claims, nil
}

// AddressConflict describes why an account cannot have a claim. It returns "" if it can. assigned is set if an
// operator's command makes the claim, which also overrides a server that was registered by code. fixed lists the
// account's fixed addresses. These may lie in another account's network, and so may a server that has one.
func (r Reader) AddressConflict(want Claim, assigned bool, fixed []netip.Addr) (string, error) {
	kinds := []ClaimKind{FixedAddress, SendingServer, RelayNetwork}
	if r.Servers == nil || assigned && !want.Range.IsSingleIP() {
		kinds = []ClaimKind{want.Kind}
	}
	mayNest := assigned || want.Kind == FixedAddress || want.Kind == SendingServer && slices.Contains(fixed, want.Range.Addr())
	claims, err := r.Claims(want.Range, kinds...)
	for _, held := range claims {
		switch {
		case held.Login == want.Login:
		case held.Kind != want.Kind && (assigned && held.ByCode || mayNest && held.Range != want.Range):
		case held.Reserved:
			return fmt.Sprintf("%s is reserved for account %s, which is moving to this cluster", held, held.Login), nil
		case held.Kind == RelayNetwork && want.Kind == RelayNetwork:
			return fmt.Sprintf("%s overlaps %s of account %s, and cannot be shared", want, held.Range, held.Login), nil
		case held.Kind == want.Kind:
			return fmt.Sprintf("%s belongs to account %s, and cannot be shared", want, held.Login), nil
		default:
			return fmt.Sprintf("%s conflicts with %s of account %s; an IP address cannot be shared", want, held, held.Login), nil
		}
	}
	return "", err
}

// CheckClaim is like AddressConflict, but returns a conflict as a mail.Exists error.
func (r Reader) CheckClaim(want Claim, assigned bool, fixed []netip.Addr) error {
	conflict, err := r.AddressConflict(want, assigned, fixed)
	if conflict != "" {
		return mail.Fail(mail.Exists, conflict)
	}
	return err
}

// claims lists the IP addresses and networks among the names.
func (n *Names) claims() (claims []Claim) {
	for _, a := range n.Addresses {
		claims = append(claims, AddressClaim(n.Login, FixedAddress, a))
	}
	for _, network := range n.RelayNetworks {
		claims = append(claims, Claim{Login: n.Login, Kind: RelayNetwork, Range: network})
	}
	for _, a := range n.Servers {
		claims = append(claims, AddressClaim(n.Login, SendingServer, a))
	}
	return claims
}

// checkAssigned rejects the fixed addresses and relay networks that an operator adds to an account if another account
// has them. old may be nil. A conflict between kinds that old already has is tolerated, so that it stays editable.
func (r Reader) checkAssigned(old, a *Account) (PutResult, error) {
	had := new(accountNames(cmp.Or(old, &Account{}))).claims()
	for _, c := range new(accountNames(a)).claims() {
		dir := r
		if slices.Contains(had, c) {
			dir.Servers = nil
		}
		switch conflict, err := dir.AddressConflict(c, true, nil); {
		case err != nil:
			return PutResult{}, err
		case conflict != "":
			field := "addresses"
			if c.Kind == RelayNetwork {
				field = "relay_networks"
			}
			return putFailure(mail.Exists, "account %s: %s", a.Login, conflict).inField(field), nil
		}
	}
	return PutResult{}, nil
}
