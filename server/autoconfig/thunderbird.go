package autoconfig

import (
	"encoding/xml"
	"net/http"
	"strings"

	"bsmtpd/mail"
)

// clientConfig is the autoconfig document, version 1.1.
type clientConfig struct {
	XMLName  xml.Name `xml:"clientConfig"`
	Version  string   `xml:"version,attr"`
	Provider struct {
		ID        mail.Domain    `xml:"id,attr"`
		Domain    mail.Domain    `xml:"domain"`
		Name      string         `xml:"displayName"`
		ShortName string         `xml:"displayShortName"`
		Incoming  []configServer `xml:"incomingServer"`
		Outgoing  []configServer `xml:"outgoingServer"`
	} `xml:"emailProvider"`
}

type configServer struct {
	Type           string `xml:"type,attr"`
	Host           string `xml:"hostname"`
	Port           uint16 `xml:"port"`
	SocketType     string `xml:"socketType"`
	Authentication string `xml:"authentication"`
	Username       string `xml:"username"`
}

func (h *Handler) serveAutoconfig(w http.ResponseWriter, r *http.Request) {
	var domain mail.Domain
	var address mail.Address
	username := "%EMAILADDRESS%" // the client substitutes it
	if text := strings.TrimSpace(r.URL.Query().Get("emailaddress")); text == "" {
		domain = h.domainOfHost(hostOf(r))
	} else if a, ok := parseAddress(w, strings.ReplaceAll(text, " ", "+")); ok { // some clients do not encode a plus sign
		domain, address, username = a.Domain(), a, string(a)
	} else {
		return
	}
	s, ok := h.settingsFor(w, domain, address)
	if !ok {
		return
	}
	describe := func(protocol string, servers []Server) (out []configServer) {
		for _, server := range servers {
			socketType := "STARTTLS"
			if server.ImplicitTLS {
				socketType = "SSL"
			}
			// This means SASL PLAIN, here always within TLS. SCRAM does not work for every account.
			out = append(out, configServer{protocol, server.Host, server.Port, socketType, "password-cleartext", username})
		}
		return out
	}
	c := clientConfig{Version: "1.1"}
	p := &c.Provider
	p.ID, p.Domain, p.Name, p.ShortName = domain, domain, s.Provider, s.Provider
	p.Incoming, p.Outgoing = append(describe("imap", s.IMAP), describe("pop3", s.POP3)...), describe("smtp", s.SMTP)
	writeXML(w, c)
}

// domainOfHost returns the domain that a request without an email address is about. The host is autoconfig.DOMAIN or
// DOMAIN. The server's own public name stands for the provider's first domain.
func (h *Handler) domainOfHost(host string) mail.Domain {
	if domain, ok := strings.CutPrefix(host, "autoconfig."); ok {
		return mail.Domain(domain)
	}
	if host == h.Settings().WebHost && len(h.ProviderDomains) > 0 {
		return h.ProviderDomains[0]
	}
	return mail.Domain(host)
}
