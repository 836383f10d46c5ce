package autoconfig

import (
	"encoding/xml"
	"io"
	"net/http"
	"strings"
)

const (
	autodiscoverPath = "/autodiscover/autodiscover.xml"
	maxRequestBytes  = 16 << 10
)

// autodiscoverResponse is the "plain old XML" (POX) response of MS-OXDSCLI.
type autodiscoverResponse struct {
	XMLName  xml.Name `xml:"http://schemas.microsoft.com/exchange/autodiscover/responseschema/2006 Autodiscover"`
	Response struct {
		AccountType string     `xml:"Account>AccountType"`
		Action      string     `xml:"Account>Action"`
		Protocols   []protocol `xml:"Account>Protocol"`
	} `xml:"http://schemas.microsoft.com/exchange/autodiscover/outlook/responseschema/2006a Response"`
}

type protocol struct {
	Type           string
	Server         string
	Port           uint16
	DomainRequired string
	LoginName      string
	SPA            string // NTLM
	SSL            string
	Encryption     string // SSL means implicit TLS, and TLS means STARTTLS
	AuthRequired   string
}

// serveAutodiscover never asks for a password, which Outlook would send to any host that does.
func (h *Handler) serveAutodiscover(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		h.redirectAutodiscover(w, r)
		return
	}
	text, schema := parseAutodiscover(io.LimitReader(r.Body, maxRequestBytes))
	address, ok := parseAddress(w, text)
	if !ok {
		return
	}
	if strings.Contains(strings.ToLower(schema), "/mobilesync/") {
		http.Error(w, "This server does not support ActiveSync. Add the account as IMAP.", http.StatusNotFound)
		return
	}
	s, ok := h.settingsFor(w, address.Domain(), address)
	if !ok {
		return
	}
	var document autodiscoverResponse
	response := &document.Response
	response.AccountType, response.Action = "email", "settings"
	add := func(protocolType string, servers []Server) {
		if len(servers) == 0 {
			return
		}
		p := protocol{Type: protocolType, Server: servers[0].Host, Port: servers[0].Port, DomainRequired: "off", LoginName: string(address),
			SPA: "off", SSL: "on", Encryption: "TLS", AuthRequired: "on"}
		if servers[0].ImplicitTLS {
			p.Encryption = "SSL"
		}
		response.Protocols = append(response.Protocols, p)
	}
	add("IMAP", s.IMAP)
	add("POP3", s.POP3)
	add("SMTP", s.SMTP)
	writeXML(w, document)
}

// redirectAutodiscover answers the GET request that Outlook sends to http://autodiscover.DOMAIN if HTTPS fails there.
func (h *Handler) redirectAutodiscover(w http.ResponseWriter, r *http.Request) {
	if s, host := h.Settings(), hostOf(r); s.HTTPS && host != s.WebHost && strings.HasPrefix(host, "autodiscover.") {
		http.Redirect(w, r, "https://"+s.WebHost+autodiscoverPath, http.StatusFound)
		return
	}
	w.Header().Set("Allow", http.MethodPost)
	http.Error(w, "Autodiscover needs a POST request.", http.StatusMethodNotAllowed)
}

// parseAutodiscover returns the email address and the response schema in a request, as far as the request is well
// formed. Clients differ in the case and the namespace of the elements.
func parseAutodiscover(body io.Reader) (address, schema string) {
	decoder := xml.NewDecoder(body)
	decoder.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil } // an ASCII address needs no conversion
	for {
		token, err := decoder.Token()
		if start, ok := token.(xml.StartElement); ok {
			switch strings.ToLower(start.Name.Local) {
			case "emailaddress":
				err = decoder.DecodeElement(&address, &start)
			case "acceptableresponseschema":
				err = decoder.DecodeElement(&schema, &start)
			}
		}
		if err != nil {
			return address, schema
		}
	}
}
