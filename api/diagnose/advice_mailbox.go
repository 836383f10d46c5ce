package diagnose

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// mailboxPorts is where customers collect their mail.
type mailboxPorts struct {
	host       string
	imap, pop3 []string // ports, as formatPorts gives them
}

func (h *AdviceHandler) mailboxPorts() mailboxPorts {
	service := h.Mailbox
	if service == nil {
		return mailboxPorts{}
	}
	imap, pop3 := service.IMAP(), service.POP3()
	return mailboxPorts{h.Hostname, formatPorts(imap.Addrs(true), imap.Addrs(false), service.HasTLS()), formatPorts(pop3.Addrs(true), pop3.Addrs(false), service.HasTLS())}
}

// formatPorts names ports as mail programs do: 993 (SSL/TLS), 143 (STARTTLS). What only this machine reaches nobody is told.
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

// clientSetupParagraphs names the paragraphs with the settings of a mail program; none: it can reach nothing.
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
