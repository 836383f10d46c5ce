package migrate

import (
	"cmp"
	"net/netip"
	"path"
	"slices"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/postfix"
)

// transport is how Postfix delivers the mail for a domain or address; see transport(5).
type transport struct {
	service postfix.Service
	nexthop string // empty for the recipient's domain
	source  postfix.Position

	specific  bool // it comes from an entry for the domain or a parent, not from a default
	uncertain bool // a table that cannot be read may override it
}

func (t transport) usesOwnMX() bool {
	return t.service.Command == "smtp" && t.nexthop == "" && !t.uncertain
}

func (t transport) equal(other transport) bool {
	return t.service.Name == other.service.Name && t.nexthop == other.nexthop
}

// parseTransport parses "transport:nexthop". Without a transport, the service is that of fallback.
func (r *router) parseTransport(spec string, at postfix.Position, fallback transport) transport {
	name, nexthop, _ := strings.Cut(spec, ":")
	name, _, _ = strings.Cut(name, " ")
	if nexthop = strings.Join(postfix.SplitList(nexthop), " "); name == "" && nexthop == "" {
		return fallback
	}
	return transport{service: r.cfg.Transport(cmp.Or(name, fallback.service.Name)), nexthop: nexthop, source: at}
}

// defaultTransport returns the transport of an address class.
func (r *router) defaultTransport(c class) transport {
	param := map[class]string{classLocal: "local_transport", classMailbox: "virtual_transport", classRelay: "relay_transport", classRemote: "default_transport"}[c]
	t := r.parseTransport(r.cfg.Value(param), r.cfg.Position(param), transport{service: r.cfg.Transport("")})
	if hosts := r.cfg.Words("relayhost"); t.nexthop == "" && len(hosts) > 0 && (c == classRelay || c == classRemote) {
		t.nexthop, t.source = strings.Join(hosts, " "), r.cfg.Position("relayhost")
	}
	return t
}

// transport returns the transport of a domain in address class c.
func (r *router) transport(domain string, c class) transport {
	t := r.defaultTransport(c)
	if e := lookupFirst(r.transports, append(r.keys(domain), "*")); e != nil {
		r.used[e] = true
		t = r.parseTransport(e.Value, e.Position, t)
		t.specific = t.source == e.Position && e.Key != "*"
	}
	t.uncertain = r.transports.Shadowed(domain) || r.transports.Lookup(domain) == nil && r.transports.Incomplete(domain)
	return t
}

// keys returns the keys that Postfix looks up for a domain in transport_maps, apart from "*".
func (r *router) keys(domain string) []string {
	return domainKeys(domain, r.cfg.MatchesSubdomains("transport_maps"))
}

// domainKeys returns a domain followed by its parents, which have a leading dot unless bareParents is set.
func domainKeys(domain string, bareParents bool) []string {
	keys := []string{domain}
	for _, parent := range postfix.Parents(domain) {
		if !bareParents {
			parent = "." + parent
		}
		keys = append(keys, parent)
	}
	return keys
}

// lookupFirst returns the entry for the first key that has one, or nil.
func lookupFirst(m postfix.Maps, keys []string) *postfix.Entry {
	for _, key := range keys {
		if e := m.Lookup(key); e != nil {
			return e
		}
	}
	return nil
}

// mailboxTransport returns the transport to which local(8) passes the mail for users, or local if it stores it.
func (r *router) mailboxTransport(local transport) transport {
	t := r.parseTransport(r.cfg.Value("mailbox_transport"), r.cfg.Position("mailbox_transport"), local)
	if t.nexthop == "" && t.service.Command == "smtp" {
		t.nexthop = r.cfg.Value("myhostname")
	}
	return t
}

// storesMail reports whether a transport delivers to mailboxes on the old server.
func (r *router) storesMail(t transport) bool {
	switch t.service.Command {
	case "local", "virtual":
		return true
	case "pipe":
		return hasDeliveryAgent(t.service.Args)
	}
	return t.service.Command == "lmtp" && r.staysOnHost(t)
}

// hasDeliveryAgent reports whether a command line runs a well-known program that stores mail in mailboxes.
func hasDeliveryAgent(words []string) bool {
	return slices.ContainsFunc(words, func(word string) bool {
		return slices.Contains([]string{"dovecot-lda", "deliver", "cyrdeliver", "maildrop", "procmail"}, path.Base(strings.TrimPrefix(word, "argv=")))
	})
}

// staysOnHost reports whether a transport passes mail to a program or socket on the old server.
func (r *router) staysOnHost(t transport) bool {
	if t.service.Command != "smtp" && t.service.Command != "lmtp" || t.service.Command == "lmtp" && t.nexthop == "" || strings.HasPrefix(t.nexthop, "unix:") {
		return true
	}
	first, _, _ := strings.Cut(t.nexthop, " ")
	route, _, err := newSMTPClient(t).parseNexthop(first)
	return err == nil && (route.Host == r.self || isLocalhost(route.Host))
}

// isLocalhost reports whether a name or address is the usual way for a host to refer to itself.
func isLocalhost(host string) bool {
	ip, _ := netip.ParseAddr(host)
	return host == "localhost" || ip == netip.IPv6Loopback() || ip == netip.AddrFrom4([4]byte{127, 0, 0, 1})
}
