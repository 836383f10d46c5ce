package host

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// CertPollInterval is the minimum time between two checks of the certificate files.
	CertPollInterval  = 10 * time.Second
	certLogInterval   = time.Hour // minimum time before the same load error is logged again
	maxCertBytes      = 1 << 20
	certExpiryWarning = 14 * 24 * time.Hour // warn this long before expiry; less for short-lived certificates
)

// ECDSAFiles names a listener's optional second certificate. Configuration sections embed it after tls_key.
type ECDSAFiles struct {
	ECDSACert string `key:"tls_ecdsa_cert" path:"read" default:"" doc:"PEM file with an ECDSA certificate chain for the same names as tls_cert, which it replaces for clients that support it. It is reloaded when it changes. Add its key to any TLSA records and pins first."`
	ECDSAKey  string `key:"tls_ecdsa_key" path:"read" default:"" doc:"PEM private key file for tls_ecdsa_cert."`
}

// CheckCertFiles validates the certificate settings of a section without reading the files. The error begins with
// the setting's name.
func CheckCertFiles(certFile, keyFile string, second ECDSAFiles) error {
	switch {
	case (certFile == "") != (keyFile == ""):
		return errors.New("tls_cert: tls_cert and tls_key must be set together")
	case (second.ECDSACert == "") != (second.ECDSAKey == ""):
		return errors.New("tls_ecdsa_cert: tls_ecdsa_cert and tls_ecdsa_key must be set together")
	case second.ECDSACert != "" && certFile == "":
		return errors.New("tls_ecdsa_cert: this section has no tls_cert for clients without ECDSA; set it, or use acme.ecdsa instead")
	}
	return nil
}

// CertReloader holds a TLS certificate and reloads it when its files change. The files are checked during
// handshakes, so no background goroutine is needed.
type CertReloader struct {
	fs                FS
	certFile, keyFile string
	log               *slog.Logger
	conf              *tls.Config
	ecdsa             *CertReloader // the second certificate; nil if there is none
	requireECDSA      bool          // reject files with another type of key

	current    atomic.Pointer[certState]
	refreshing atomic.Bool // set while one handshake checks the files; the others use current
}

// certState is an immutable snapshot of the certificate in use and the result of the latest check.
type certState struct {
	cert      *tls.Certificate // nil only for a second certificate before SetECDSA
	files     certPEM          // the file contents that cert was parsed from
	checkedAt time.Time
	loadErr   string    // why the current files could not be loaded; empty if they were
	loggedAt  time.Time // when loadErr was last logged
}

// certPEM holds the contents of the certificate and key files. Changes are detected by content, because tools that
// unpack or copy files can leave the modification time and size unchanged.
type certPEM struct{ cert, key string }

// LoadCerts loads one or two certificates and returns their CertReloader, or nil if certFile is empty. Errors begin
// with the names of the settings, which are the same in every configuration section.
func LoadCerts(fs FS, log *slog.Logger, certFile, keyFile string, second ECDSAFiles) (*CertReloader, error) {
	if certFile == "" {
		return nil, nil
	}
	c := &CertReloader{fs: fs, certFile: certFile, keyFile: keyFile, log: log}
	c.conf = c.newConfig()
	if err := c.load(); err != nil {
		return nil, fmt.Errorf("tls_cert, tls_key: %w", err)
	}
	if second.ECDSACert != "" {
		c.ecdsa = &CertReloader{fs: fs, certFile: second.ECDSACert, keyFile: second.ECDSAKey, log: log, requireECDSA: true}
		if err := c.ecdsa.load(); err != nil {
			return nil, fmt.Errorf("tls_ecdsa_cert, tls_ecdsa_key: %w", err)
		}
	}
	return c, nil
}

func (c *CertReloader) load() error {
	contents, err := c.readFiles()
	if err != nil {
		return err
	}
	return c.install(contents)
}

// NewManagedCerts returns a CertReloader that has no files. The caller renews the certificate with Set, and is
// responsible for warnings about it.
func NewManagedCerts(cert *tls.Certificate) *CertReloader {
	c := &CertReloader{ecdsa: &CertReloader{}}
	c.conf = c.newConfig()
	c.Set(cert)
	c.SetECDSA(nil)
	return c
}

// Set replaces the certificate of a CertReloader from NewManagedCerts. cert.Leaf must be set.
func (c *CertReloader) Set(cert *tls.Certificate) { c.current.Store(&certState{cert: cert}) }

// SetECDSA is like Set for the second certificate, which may be nil.
func (c *CertReloader) SetECDSA(cert *tls.Certificate) { c.ecdsa.Set(cert) }

func (c *CertReloader) newConfig() *tls.Config {
	// Exchange Online drops the connection if a session ticket arrives after the handshake, which delays its mail
	// for hours. No client needs session tickets.
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: c.getCertificate, SessionTicketsDisabled: true}
}

// Config returns a server configuration that requires TLS 1.2 or later, disables session tickets and otherwise uses
// the defaults of crypto/tls.
func (c *CertReloader) Config() *tls.Config { return c.conf }

// Certificates returns the certificate for all clients, and the ECDSA certificate or nil.
func (c *CertReloader) Certificates() (first, second *tls.Certificate) {
	if c.ecdsa != nil {
		second = c.ecdsa.refresh().cert
	}
	return c.refresh().cert, second
}

// getCertificate prefers the ECDSA certificate, whose signatures cost far less than those of RSA. It returns the
// first certificate if the client might accept only that one.
func (c *CertReloader) getCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	first, second := c.Certificates()
	if second == nil {
		return first, nil
	}
	now := time.Now()
	if now.Before(second.Leaf.NotBefore) || now.After(second.Leaf.NotAfter) || uncoveredName(first.Leaf, second.Leaf) != "" {
		return first, nil
	}
	// Only the algorithms matter. SMTP clients often send no name, or a customer's alias that neither certificate has.
	unnamed := *hello
	unnamed.ServerName = ""
	if unnamed.SupportsCertificate(second) != nil {
		return first, nil
	}
	return second, nil
}

// uncoveredName returns a name or IP address in first for which second is not valid, or "" if there is none.
func uncoveredName(first, second *x509.Certificate) string {
	commonName := first.Subject.CommonName
	if len(first.DNSNames)+len(first.IPAddresses) == 0 && second.Subject.CommonName != commonName && second.VerifyHostname(commonName) != nil {
		return commonName
	}
	for _, name := range first.DNSNames {
		if !slices.Contains(second.DNSNames, name) && second.VerifyHostname(name) != nil {
			return name
		}
	}
	for _, ip := range first.IPAddresses {
		if !slices.ContainsFunc(second.IPAddresses, ip.Equal) {
			return ip.String()
		}
	}
	return ""
}

// refresh returns the current state, after checking the files if CertPollInterval has passed.
func (c *CertReloader) refresh() *certState {
	cur := c.current.Load()
	if c.certFile == "" || time.Since(cur.checkedAt) < CertPollInterval || !c.refreshing.CompareAndSwap(false, true) {
		return cur
	}
	defer c.refreshing.Store(false)
	contents, err := c.readFiles()
	if err == nil && contents != cur.files {
		if err = c.install(contents); err == nil {
			c.log.Info("TLS certificate reloaded", "file", c.certFile)
			return c.current.Load()
		}
	}
	next := &certState{cert: cur.cert, files: cur.files, checkedAt: time.Now()}
	if err != nil {
		next.loadErr, next.loggedAt = err.Error(), cur.loggedAt
		if next.loadErr != cur.loadErr || time.Since(cur.loggedAt) >= certLogInterval {
			next.loggedAt = next.checkedAt
			c.log.Error("cannot load the new TLS certificate; keeping the previous one", "file", c.certFile, "until", cur.notAfter().UTC().Format(time.DateOnly), "error", err)
		}
	}
	c.current.Store(next)
	return next
}

func (s *certState) notAfter() time.Time { return s.cert.Leaf.NotAfter }

// CertProblem is the kind of a CertWarning.
type CertProblem uint8

// The problems of certificates.
const (
	CertOther    CertProblem = iota
	CertExpiring             // the certificate in use is valid, but its renewal is overdue or has failed
	CertExpired
	CertECDSA // any problem of an additional ECDSA certificate from a file
)

// CertWarning is a message for the operator about a certificate.
type CertWarning struct {
	Problem CertProblem
	Text    string
}

// Warnings returns the messages for the operator about both certificates. Each starts with prefix and the name of a
// setting.
func (c *CertReloader) Warnings(prefix string) (warnings []CertWarning) {
	if c == nil || c.certFile == "" {
		return nil
	}
	if w := c.Warning(); w.Text != "" {
		warnings = append(warnings, CertWarning{w.Problem, prefix + "tls_cert: " + w.Text})
	}
	first, second := c.Certificates()
	if second == nil {
		return warnings
	}
	prefix += "tls_ecdsa_cert: "
	if w := c.ecdsa.Warning(); w.Text != "" {
		warnings = append(warnings, CertWarning{CertECDSA, prefix + w.Text})
	}
	if name := uncoveredName(first.Leaf, second.Leaf); name != "" {
		text := fmt.Sprintf("%sthe certificate in %s is not used, because it does not cover %s; "+
			"replace it with one for all names in tls_cert", prefix, c.ecdsa.certFile, name)
		warnings = append(warnings, CertWarning{CertECDSA, text})
	}
	return warnings
}

// Warning returns a message for the operator if the first certificate is about to expire or its replacement cannot be
// loaded, and the zero value otherwise. Renewal tools act when a third of the lifetime is left, so the warning starts no
// earlier than the last sixth.
func (c *CertReloader) Warning() (w CertWarning) {
	if c == nil || c.certFile == "" {
		return w
	}
	cur := c.refresh()
	notAfter := cur.notAfter()
	remaining := time.Until(notAfter)
	problem, expiry := CertExpiring, "expires on"
	if remaining <= 0 {
		problem, expiry = CertExpired, "expired on"
	}
	expiry = fmt.Sprintf("%s %s", expiry, notAfter.UTC().Format("2006-01-02 15:04 MST"))
	switch lifetime := notAfter.Sub(cur.cert.Leaf.NotBefore); {
	case cur.loadErr != "":
		w.Text = fmt.Sprintf("cannot load the new certificate in %s (%s); still using the previous one, which %s",
			c.certFile, cur.loadErr, expiry)
	case remaining < min(lifetime/6, certExpiryWarning):
		w.Text = fmt.Sprintf("the certificate in %s %s: renew it; the new file is loaded without a restart", c.certFile, expiry)
	default:
		return w
	}
	w.Problem = problem
	return w
}

func (c *CertReloader) readFiles() (f certPEM, err error) {
	cert, err := ReadFile(c.fs, c.certFile, maxCertBytes)
	if err != nil {
		return f, err
	}
	key, err := ReadFile(c.fs, c.keyFile, maxCertBytes)
	return certPEM{string(cert), string(key)}, err
}

func (c *CertReloader) install(f certPEM) error {
	pair, err := tls.X509KeyPair([]byte(f.cert), []byte(f.key))
	if err != nil {
		return fmt.Errorf("%s and %s: %w", c.certFile, c.keyFile, err)
	}
	if algorithm := pair.Leaf.PublicKeyAlgorithm; c.requireECDSA && algorithm != x509.ECDSA {
		return fmt.Errorf("%s has an %s key; use an ECDSA certificate, preferably with the curve P-256", c.certFile, algorithm)
	}
	c.current.Store(&certState{cert: &pair, files: f, checkedAt: time.Now()})
	return nil
}
