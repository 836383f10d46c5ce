package diagnose

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/server/autoconfig"
)

// mailboxPorts is the host and ports at which customers fetch their mail.
type mailboxPorts struct {
	host       string
	imap, pop3 []string            // as returned by formatPorts
	autoconfig autoconfig.Settings // zero if there is no certificate
}

func (h *AdviceHandler) mailboxPorts() mailboxPorts {
	if h.MailClientSettings != nil {
		s := h.MailClientSettings()
		if all := slices.Concat(s.IMAP, s.POP3); len(all) > 0 {
			return mailboxPorts{all[0].Host, formatServers(s.IMAP, all[0].Host), formatServers(s.POP3, all[0].Host), s}
		}
	}
	service := h.Mailbox
	if service == nil {
		return mailboxPorts{}
	}
	imap, pop3 := service.IMAP(), service.POP3()
	return mailboxPorts{host: h.Hostname, imap: formatPorts(imap.Addrs(true), imap.Addrs(false), service.HasTLS()), pop3: formatPorts(pop3.Addrs(true), pop3.Addrs(false), service.HasTLS())}
}

// formatServers formats servers as formatPorts does, and names their host if it is not the given one.
func formatServers(servers []autoconfig.Server, host string) (out []string) {
	for _, s := range servers {
		port, security := strconv.Itoa(int(s.Port)), " (STARTTLS)"
		if s.Host != host {
			port = net.JoinHostPort(s.Host, port)
		}
		if s.ImplicitTLS {
			security = " (SSL/TLS)"
		}
		out = append(out, port+security)
	}
	return out
}

// formatPorts formats listener ports as mail clients label them: "993 (SSL/TLS)", "143 (STARTTLS)". Loopback
// listeners are omitted.
func formatPorts(implicitTLS, plain []net.Addr, hasTLS bool) (out []string) {
	add := func(addrs []net.Addr, suffix string) {
		for _, a := range addrs {
			addrPort, err := netip.ParseAddrPort(a.String())
			if port := strconv.Itoa(int(addrPort.Port())) + suffix; err == nil && !addrPort.Addr().IsLoopback() && !slices.Contains(out, port) {
				out = append(out, port)
			}
		}
	}
	add(implicitTLS, " (SSL/TLS)")
	if hasTLS {
		add(plain, " (STARTTLS)")
	} else {
		add(plain, "")
	}
	return out
}

// clientSetupParagraphs returns the catalog keys of the paragraphs on mail client settings, or nil if no IMAP or
// POP3 listener is reachable.
func (a *adviceBuilder) clientSetupParagraphs() []string {
	p := &a.ports
	if p.host == "" || len(p.imap)+len(p.pop3) == 0 {
		return nil
	}
	a.substitute("{server}", p.host, "{login}", string(a.out.Account), "{imap}", strings.Join(p.imap, ", "), "{pop}", strings.Join(p.pop3, ", "))
	out := []string{"mailbox-server"}
	if len(p.imap) > 0 {
		out = append(out, "mailbox-imap")
	}
	if len(p.pop3) > 0 {
		out = append(out, "mailbox-pop")
	}
	return out
}

// writeAutoconfig adds the DNS records with which mail clients find their settings. A domain with its own mail server
// gets none, because they would divert its clients from that server.
func (a *adviceBuilder) writeAutoconfig(domains []directory.Domain) {
	domains = slices.DeleteFunc(slices.Clone(domains), func(d directory.Domain) bool { return d.IsPushed() })
	var zone strings.Builder
	for _, d := range domains {
		for _, r := range a.ports.autoconfig.Records(d.Name) {
			zone.WriteString(r.ZoneEntry())
		}
	}
	if zone.Len() > 0 {
		a.addSection("autoconfig", []string{"autoconfig", "autoconfig-own"}, []wire.Snippet{{For: "dns", Text: zone.String()}})
	}
}
