package diagnose

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// mailboxPorts is the host and ports at which customers fetch their mail.
type mailboxPorts struct {
	host       string
	imap, pop3 []string // as returned by formatPorts
}

func (h *AdviceHandler) mailboxPorts() mailboxPorts {
	service := h.Mailbox
	if service == nil {
		return mailboxPorts{}
	}
	imap, pop3 := service.IMAP(), service.POP3()
	return mailboxPorts{h.Hostname, formatPorts(imap.Addrs(true), imap.Addrs(false), service.HasTLS()), formatPorts(pop3.Addrs(true), pop3.Addrs(false), service.HasTLS())}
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
	out := []string{"box-server"}
	if len(p.imap) > 0 {
		out = append(out, "box-imap")
	}
	if len(p.pop3) > 0 {
		out = append(out, "box-pop")
	}
	return out
}
