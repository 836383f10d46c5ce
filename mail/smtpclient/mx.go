package smtpclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
)

// maxMX is the maximum number of MX hosts used per domain.
const maxMX = 20

// domainError returns an error with a locally generated reply that applies to all mail for the target.
func domainError(code int, status mail.Status, format string, args ...any) *ConnectError {
	text := fmt.Sprintf(format, args...)
	return &ConnectError{AppliesToAll: true, Reply: mail.Reply{Code: code, Status: status, Text: text}, Err: errors.New(text)}
}

// ResolveMX returns the Target for a remote domain, based on its MX records (RFC 5321 section 5.1).
func (c *Client) ResolveMX(ctx context.Context, d mail.Domain, port uint16) (Target, *ConnectError) {
	t := Target{Name: string(d), Port: port, Outbound: true}
	if lit, ok := strings.CutPrefix(string(d), "["); ok {
		lit = strings.TrimPrefix(strings.TrimSuffix(lit, "]"), "ipv6:")
		a, err := netip.ParseAddr(lit)
		switch {
		case err != nil:
			return t, domainError(550, mail.Status{5, 1, 2}, "the address literal %s is not an IP address", d)
		case !c.inOwnNetworks(a):
			return t, domainError(550, mail.Status{5, 1, 2}, "outbound mail cannot be sent to an address literal such as %s", d)
		}
		t.Hosts = []string{lit}
		return t, nil
	}
	mxs, signed, err := c.Host.DNS.MX(ctx, string(d))
	t.MXSigned = signed || len(mxs) == 0 // without MX records, only the domain's address records need validation
	switch {
	case len(mxs) > 0:
		return c.mxTarget(t, d, mxs)
	case err != nil && !host.IsNotFound(err):
		return t, &ConnectError{Err: fmt.Errorf("MX lookup for %s failed: %w", d, host.SimplifyError(err))}
	}
	// "If an empty list of MXs is returned, the address is treated as if it was
	// associated with an implicit MX RR, with a preference of 0, pointing to
	// that host." (RFC 5321 section 5.1)
	t.Hosts = []string{string(d)}
	return t, nil
}

func (c *Client) mxTarget(t Target, d mail.Domain, mxs []*net.MX) (Target, *ConnectError) {
	t.FromMX = true
	mxs = slices.Clone(mxs)
	// A null MX means that the domain accepts no mail (RFC 7505).
	mxs = slices.DeleteFunc(mxs, func(m *net.MX) bool { return m.Host == "." || m.Host == "" })
	if len(mxs) == 0 {
		cerr := domainError(556, mail.Status{5, 1, 10}, "domain %s accepts no mail (null MX)", d)
		cerr.Denial = &domaincheck.Denial{Domain: d}
		return t, cerr
	}
	// "the sender-SMTP MUST randomize them to spread the load" (RFC 5321 section 5.1)
	c.Rand.shuffle(len(mxs), func(i, j int) { mxs[i], mxs[j] = mxs[j], mxs[i] })
	slices.SortStableFunc(mxs, func(a, b *net.MX) int { return int(a.Pref) - int(b.Pref) })
	for i, m := range mxs {
		if c.Self.isOwnName(m.Host) {
			// Use only the MX hosts that are preferred to this server.
			mxs = slices.DeleteFunc(mxs[:i], func(o *net.MX) bool { return o.Pref == m.Pref })
			break
		}
	}
	if len(mxs) == 0 {
		return t, mxLoopError(d)
	}
	t.Truncated = len(mxs) > maxMX
	for _, m := range mxs[:min(len(mxs), maxMX)] {
		t.Hosts = append(t.Hosts, strings.TrimSuffix(strings.ToLower(m.Host), "."))
	}
	return t, nil
}

// missingHostsError returns the error for an outbound target none of whose hosts exists. last is that of a lookup.
func missingHostsError(t Target, last *ConnectError) *ConnectError {
	if !t.FromMX {
		cerr := domainError(550, mail.Status{5, 1, 2}, "domain %s does not exist or has no mail server: %s", t.Name, last)
		cerr.Denial = &domaincheck.Denial{Domain: mail.Domain(t.Name)}
		return cerr
	}
	cerr := domainError(550, mail.Status{5, 4, 4}, "the MX hosts of domain %s do not exist in DNS: %s", t.Name, last)
	cerr.Denial = &domaincheck.Denial{Domain: mail.Domain(t.Name), Hosts: t.Hosts}
	return cerr
}

func mxLoopError(d mail.Domain) *ConnectError {
	cerr := domainError(554, mail.Status{5, 4, 6}, "mail for %s loops back to this server: its MX records point here, but the domain is not configured", d)
	cerr.Loop = true
	return cerr
}
