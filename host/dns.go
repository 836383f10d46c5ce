package host

import (
	"context"
	"errors"
	"net"
	"net/netip"
)

// DNS looks up absolute names. Search domains are never tried, because a wildcard record in one would capture other
// domains' mail. If the name does not exist or has no record of the requested type, the error satisfies IsNotFound.
// All other errors are temporary.
//
// Names and TXT records have no zone file escapes. A TXT record is the concatenation of its strings and may contain
// any byte. Names are printable ASCII: a published name that cannot be written that way keeps its escapes, and is not
// found if it is looked up.
//
// The signed result reports that a resolver on this machine validated the whole answer with DNSSEC. The AD bit of a
// remote resolver is ignored, because it can be altered in transit.
type DNS interface {
	// MX returns the MX records in order of preference. A single record with the host "." is a null MX: the domain
	// accepts no mail (RFC 7505).
	MX(ctx context.Context, domain string) (records []*net.MX, signed bool, err error)
	// Addrs returns the addresses of a host, IPv4 first.
	Addrs(ctx context.Context, name string) (addrs []netip.Addr, signed bool, err error)
	TXT(ctx context.Context, name string) ([]string, error)
	// PTR returns the host names in the PTR records of addr.
	PTR(ctx context.Context, addr netip.Addr) ([]string, error)
}

// DNS4 is an optional interface of a DNS for querying only A records. DNS blocklists return only IPv4 addresses,
// and they count queries.
type DNS4 interface {
	Addrs4(ctx context.Context, name string) ([]netip.Addr, error)
}

// DANEResolver is an optional interface of a DNS with the lookups that DANE needs (RFC 7672). It is useful only
// with a validating resolver on this machine.
type DANEResolver interface {
	// TLSA returns the TLSA records of a name such as _25._tcp.mx.example.
	TLSA(ctx context.Context, name string) (records []TLSA, signed bool, err error)
	// CNAME returns the name at the end of a host's CNAME chain, or name itself if it is not an alias. signed
	// applies only to the first CNAME record; the rest of the chain may be insecure.
	CNAME(ctx context.Context, name string) (target string, signed bool, err error)
}

// TLSA is a DNS record that identifies a server's certificate (RFC 6698 section 2.1).
type TLSA struct {
	Usage, Selector, Matching uint8
	Data                      []byte
}

// The two definitive negative answers, NXDOMAIN and NODATA. Lookup errors wrap them.
var (
	ErrNoName   = errors.New("the name does not exist in DNS")
	ErrNoRecord = errors.New("no DNS record of this type")
)

// NotFoundError returns a lookup error for name that satisfies IsNotFound. cause is ErrNoName or ErrNoRecord.
func NotFoundError(name string, cause error) error {
	return &net.DNSError{Err: cause.Error(), UnwrapErr: cause, Name: name, IsNotFound: true}
}

// IsNotFound reports whether err is a definitive DNS answer that the name or record does not exist.
func IsNotFound(err error) bool {
	var d *net.DNSError
	return errors.As(err, &d) && d.IsNotFound
}
