package smtpclient

import (
	"fmt"
	"net/netip"
)

// Sources are the addresses that connections leave from (B13), one list per family.
// Nil is like an empty one.
type Sources struct {
	v4, v6    []netip.Addr
	heloNames map[netip.Addr]string // for EHLO, of those that have one; others say Self.Hostname
}

// SourceIP is from where one message leaves: an address of each family, as far as there is one.
type SourceIP struct{ V4, V6 Source }

// Source is an address, and the name that belongs to it: receivers compare what EHLO says with the
// PTR record of the address that they see.
type Source struct {
	Addr netip.Addr
	Name string
}

// Sources are those of an exit.
func (ip SourceIP) Sources() *Sources {
	s := &Sources{heloNames: map[netip.Addr]string{}}
	for _, src := range []Source{ip.V4, ip.V6} {
		if src.Addr.IsValid() {
			s.add(src.Addr)
			s.heloNames[src.Addr.Unmap()] = src.Name
		}
	}
	return s
}

// heloName is the one of an address; empty: it has none.
func (s *Sources) heloName(a netip.Addr) string {
	if s == nil {
		return ""
	}
	return s.heloNames[a]
}

// ParseSources reads a setting. Its errors begin with the key source_addresses.
func ParseSources(list []string) (*Sources, error) {
	s := &Sources{}
	for _, text := range list {
		a, err := netip.ParseAddr(text)
		if err != nil || a.IsUnspecified() || a.IsMulticast() {
			return nil, fmt.Errorf("source_addresses: %q is not a valid source IP; use a value such as 192.0.2.25", text)
		}
		s.add(a)
	}
	return s, nil
}

// NewSources makes Sources of addresses.
func NewSources(list []netip.Addr) *Sources {
	s := &Sources{}
	for _, a := range list {
		s.add(a)
	}
	return s
}

func (s *Sources) add(a netip.Addr) {
	if a = a.Unmap(); a.Is4() {
		s.v4 = append(s.v4, a)
	} else {
		s.v6 = append(s.v6, a)
	}
}

// All gives every address, for people and firewalls.
func (s *Sources) All() []netip.Addr { return append(append([]netip.Addr(nil), s.v4...), s.v6...) }

// pick gives the address from which the turn-th session goes to dest. Without any
// configured address it is the zero Addr: the system chooses. ok false: only the
// other family has addresses, so dest must not be tried, as the customer's
// firewall would not know us.
func (s *Sources) pick(index uint64, dest netip.Addr) (src netip.Addr, ok bool) {
	if s == nil {
		return netip.Addr{}, true
	}
	list := s.v4
	if dest.Unmap().Is6() {
		list = s.v6
	}
	if len(list) == 0 {
		return netip.Addr{}, len(s.v4)+len(s.v6) == 0
	}
	return list[index%uint64(len(list))], true
}
