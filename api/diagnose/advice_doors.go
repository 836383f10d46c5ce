package diagnose

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// doors is where customers collect their mail.
type doors struct {
	host       string
	imap, pop3 []string // ports, as portsOf gives them
}

func (h *AdviceHandler) doors() doors {
	desk := h.Mailbox
	if desk == nil {
		return doors{}
	}
	imap, pop3 := desk.IMAP(), desk.POP3()
	return doors{h.Hostname, portsOf(imap.Addrs(true), imap.Addrs(false), desk.HasTLS()), portsOf(pop3.Addrs(true), pop3.Addrs(false), desk.HasTLS())}
}

// portsOf names ports as mail programs do: 993 (SSL/TLS), 143 (STARTTLS). What only this machine reaches nobody is told.
func portsOf(secure, plain []net.Addr, hasTLS bool) (out []string) {
	add := func(addrs []net.Addr, how string) {
		for _, a := range addrs {
			at, err := netip.ParseAddrPort(a.String())
			if port := strconv.Itoa(int(at.Port())) + how; err == nil && !at.Addr().IsLoopback() && !slices.Contains(out, port) {
				out = append(out, port)
			}
		}
	}
	add(secure, " (SSL/TLS)")
	if hasTLS {
		add(plain, " (STARTTLS)")
	} else {
		add(plain, "")
	}
	return out
}

// whereToCollect names the paragraphs with the settings of a mail program; none: it can reach nothing.
func (a *advising) whereToCollect() []string {
	d := &a.doors
	if d.host == "" || len(d.imap)+len(d.pop3) == 0 {
		return nil
	}
	a.also("{server}", d.host, "{login}", string(a.out.Account), "{imap}", strings.Join(d.imap, ", "), "{pop}", strings.Join(d.pop3, ", "))
	out := []string{"box-server"}
	if len(d.imap) > 0 {
		out = append(out, "box-imap")
	}
	if len(d.pop3) > 0 {
		out = append(out, "box-pop")
	}
	return out
}
