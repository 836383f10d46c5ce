package smtpclient

import (
	"fmt"
	"net/netip"
)

// Sources holds the source IPs for outgoing connections, one list per address family (guarantee B13). A nil
// *Sources behaves like an empty one.
type Sources struct {
	v4, v6    []netip.Addr
	heloNames map[netip.Addr]string // EHLO name per address; the default is Client.Self.Hostname
}

// SourceIP is the source from which a message is sent, with at most one address per family.
type SourceIP struct{ V4, V6 Source }

// Source is a source address and its EHLO name. Receivers compare that name with the PTR record of the address.
type Source struct {
	Addr netip.Addr
	Name string
}

// Sources returns a Sources with ip's addresses and EHLO names.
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

// heloName returns the EHLO name for a source address, or "" if it has none.
func (s *Sources) heloName(a netip.Addr) string {
	if s == nil {
		return ""
	}
	return s.heloNames[a]
}

// ParseSources parses the source_addresses setting. Its errors start with that key.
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

// NewSources returns a Sources with the given addresses.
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

// All returns all source addresses, for display and for firewall rules.
func (s *Sources) All() []netip.Addr { return append(append([]netip.Addr(nil), s.v4...), s.v6...) }

// pick returns the source address for dest, rotating by index. If none is configured, it returns the zero Addr,
// which lets the system choose. ok is false if only the other address family has sources. In that case dest must be
// skipped, because the customer's firewall would not recognize the source.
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
