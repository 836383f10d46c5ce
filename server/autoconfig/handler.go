// Package autoconfig gives mail clients their server settings: by Thunderbird's autoconfig, by Outlook's Autodiscover
// and in DNS records.
//
// The username is the email address, with which account/auth finds the account or user mailbox. Only addresses whose
// mail is stored here get settings. Any other gets the same response as an unknown domain, so that its client goes on to
// find the right server. Requests are not authenticated, so a response never depends on whether an address exists,
// except that a domain with split delivery reveals which addresses differ from its default.
package autoconfig

import (
	"encoding/xml"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// Directory is the part of directory.Reader that this package uses.
type Directory interface {
	DomainFor(mail.Domain) (*directory.Domain, error)
	Lookup(mail.Address) (directory.Destination, error)
}

// Handler answers autoconfig and Autodiscover requests.
type Handler struct {
	Settings        func() Settings
	Directory       Directory
	ProviderDomains []mail.Domain
}

// Wrap returns a handler that passes all other requests to next. Clients differ in the case of the paths.
func (h *Handler) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := strings.ToLower(r.URL.Path); {
		case path == "/mail/config-v1.1.xml" || path == "/.well-known/autoconfig/mail/config-v1.1.xml":
			h.serveAutoconfig(w, r)
		case path == autodiscoverPath:
			h.serveAutodiscover(w, r)
		case strings.HasPrefix(path, "/autodiscover/"): // Exchange's JSON and SOAP variants must not get a login page
			http.NotFound(w, r)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// isStored reports whether mail for an address in a domain is stored here. address may be empty.
func (h *Handler) isStored(domain mail.Domain, address mail.Address) (bool, error) {
	if slices.Contains(h.ProviderDomains, domain) {
		return true, nil
	}
	if address != "" {
		dest, err := h.Directory.Lookup(address)
		return dest.InMailbox(), err
	}
	d, err := h.Directory.DomainFor(domain)
	return d != nil && !d.IsPushed(), err
}

// settingsFor returns the settings for an address in a domain; address may be empty. If there are none, it sends an
// error response and returns false.
func (h *Handler) settingsFor(w http.ResponseWriter, domain mail.Domain, address mail.Address) (s Settings, ok bool) {
	switch stored, err := h.isStored(domain, address); {
	case err != nil:
		http.Error(w, "Cannot look up the domain. Try again later.", http.StatusServiceUnavailable)
		return s, false
	case !stored:
		http.Error(w, "This server has no mailboxes for that domain.", http.StatusNotFound)
		return s, false
	}
	if s = h.Settings(); !s.hasMailbox() {
		http.Error(w, "This server has no public IMAP or POP3 listener with a TLS certificate.", http.StatusNotFound)
	}
	return s, s.hasMailbox()
}

// parseAddress returns an email address in the form in which it logs in. If it is invalid, parseAddress sends an error
// response and returns false.
func parseAddress(w http.ResponseWriter, text string) (mail.Address, bool) {
	address, err := mail.ParseAddress(idn.AddressToASCII(strings.TrimSpace(text)))
	if err != nil || address.Domain() == "" {
		http.Error(w, "The request needs an email address such as name@example.com.", http.StatusBadRequest)
		return "", false
	}
	return address, true
}

// hostOf returns the Host header in lower case, without a port or a trailing dot.
func hostOf(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		host = r.Host
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

func writeXML(w http.ResponseWriter, document any) {
	w.Header().Set("Content-Type", "text/xml; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	io.WriteString(w, xml.Header)
	encoder := xml.NewEncoder(w)
	encoder.Indent("", "  ")
	if encoder.Encode(document) == nil { // it fails only if the client has disconnected
		io.WriteString(w, "\n")
	}
}
