package delivery

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"bsmtpd/host"
	"bsmtpd/mail/nexthop"
)

// ServerCertName is the name by which a route selects the MX listener's certificate as its client certificate.
const ServerCertName = "server"

// ClientCertConfig names a client certificate, which a route selects with cert=NAME.
type ClientCertConfig struct {
	Name    string `key:"name" doc:"Name by which routes select the certificate, as in HOST/cert=NAME."`
	TLSCert string `key:"tls_cert" path:"read" doc:"PEM file with the certificate and its chain. It is reloaded when it changes."`
	TLSKey  string `key:"tls_key" path:"read" doc:"PEM file with the private key."`
}

// checkClientCerts validates the list of client certificates without reading their files.
func (c *Config) checkClientCerts(addErr func(format string, args ...any)) {
	for i, cert := range c.ClientCerts {
		switch err := nexthop.CheckCertName(cert.Name); {
		case cert.Name == "" || cert.TLSCert == "" || cert.TLSKey == "":
			addErr("client_certificates: entry %d needs name, tls_cert and tls_key", i+1)
		case err != nil:
			addErr("client_certificates: %w", err)
		case cert.Name == ServerCertName:
			addErr("client_certificates: the name %q selects the MX listener's certificate; choose another", cert.Name)
		case slices.ContainsFunc(c.ClientCerts[:i], func(o ClientCertConfig) bool { return o.Name == cert.Name }):
			addErr("client_certificates: the name %q is used twice", cert.Name)
		}
	}
}

// ClientCerts holds the client certificates that routes can name. The zero value is empty. It is safe for
// concurrent use.
type ClientCerts struct {
	mu      sync.Mutex // guards the fields below
	byName  map[string]*host.CertReloader
	server  *host.CertReloader // may be nil
	loadErr error
}

// Load replaces the configured certificates. If the files of one are unusable, Load returns an error and keeps the
// previous certificate of that name.
func (c *ClientCerts) Load(fs host.FS, log *slog.Logger, list []ClientCertConfig) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	byName := map[string]*host.CertReloader{}
	var errs []error
	for i, entry := range list {
		certs, err := host.LoadCerts(fs, log, entry.TLSCert, entry.TLSKey, host.ECDSAFiles{})
		if err != nil {
			errs = append(errs, fmt.Errorf("delivery.client_certificates[%d].%w", i, err))
		}
		byName[entry.Name] = cmp.Or(certs, c.byName[entry.Name])
	}
	c.byName, c.loadErr = byName, errors.Join(errs...)
	return c.loadErr
}

// SetServerCert sets the certificate for ServerCertName. certs may be nil.
func (c *ClientCerts) SetServerCert(certs *host.CertReloader) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.server = certs
}

// Get implements smtpclient.ClientCertFunc.
func (c *ClientCerts) Get(name string) *tls.Certificate {
	c.mu.Lock()
	certs := c.byName[name]
	if name == ServerCertName {
		certs = c.server
	}
	c.mu.Unlock()
	if certs == nil {
		return nil
	}
	cert, _ := certs.Certificates() // never the second one, because the remote server may have pinned the first
	return cert
}

// Warnings describes the configured certificates that expire soon or cannot be loaded.
func (c *ClientCerts) Warnings() (out []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.loadErr != nil {
		out = append(out, c.loadErr.Error())
	}
	for _, name := range slices.Sorted(maps.Keys(c.byName)) {
		if w := c.byName[name].Warning().Text; w != "" {
			out = append(out, "delivery.client_certificates: "+w)
		}
	}
	return out
}
