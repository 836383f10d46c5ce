package host

import (
	"context"
	"errors"
	"net"
	"net/netip"
)

// DNS answers look-ups of absolute names: no search domain is ever tried, for a
// wildcard there would get strangers' mail. A name that does not exist, or has no
// record of the type, is an error for which IsNotFound holds; every other error is
// temporary.
//
// signed says that a resolver on this machine has checked the signatures of the whole
// answer (DNSSEC). What other resolvers say about that may have been changed on its way.
type DNS interface {
	// MX gives the records in order of preference. The host "." of a single one says
	// that the domain takes no mail (RFC 7505).
	MX(ctx context.Context, domain string) (records []*net.MX, signed bool, err error)
	// Addrs gives the addresses of a host, IPv4 first.
	Addrs(ctx context.Context, name string) (addrs []netip.Addr, signed bool, err error)
	TXT(ctx context.Context, name string) ([]string, error)
	// PTR gives the PTR records.
	PTR(ctx context.Context, addr netip.Addr) ([]string, error)
}

// DNS4 is what a DNS may know beside that: a question for IPv4 addresses alone. Block lists answer
// with nothing else, and count the questions.
type DNS4 interface {
	Addrs4(ctx context.Context, name string) ([]netip.Addr, error)
}

// DANEResolver is what a DNS may know beside that, where a resolver on this machine checks signatures: what
// is needed to know a mail server by its key (RFC 7672).
type DANEResolver interface {
	// TLSA gives the records of a name such as _25._tcp.mx.example.
	TLSA(ctx context.Context, name string) (records []TLSA, signed bool, err error)
	// CNAME gives the name to which the CNAME records of a host lead in the end; its own, if it has
	// none. signed is about the first of them alone: those behind it may be anybody's.
	CNAME(ctx context.Context, name string) (target string, signed bool, err error)
}

// TLSA says which certificate a server has (RFC 6698 section 2.1).
type TLSA struct {
	Usage, Selector, Matching uint8
	Data                      []byte
}

// The two certain answers without a record; errors of a DNS wrap them.
var (
	ErrNoName   = errors.New("the name does not exist in DNS")
	ErrNoRecord = errors.New("no DNS record of this type")
)

// NotFoundError makes the error of a DNS for a name; why is ErrNoName or ErrNoRecord.
func NotFoundError(name string, cause error) error {
	return &net.DNSError{Err: cause.Error(), UnwrapErr: cause, Name: name, IsNotFound: true}
}

// IsNotFound reports whether a DNS error says that the name or record is
// certainly not there.
func IsNotFound(err error) bool {
	var d *net.DNSError
	return errors.As(err, &d) && d.IsNotFound
}
