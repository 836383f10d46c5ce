package host

import (
	"crypto/tls"
	"fmt"
	"log/slog"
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

// CertReloader holds a TLS certificate and reloads it when its files change. The files are checked during
// handshakes, so no background goroutine is needed.
type CertReloader struct {
	fs                FS
	certFile, keyFile string
	log               *slog.Logger
	conf              *tls.Config

	current    atomic.Pointer[certState]
	refreshing atomic.Bool // set while one handshake checks the files; the others use current
}

// certState is an immutable snapshot of the certificate in use and the result of the latest check.
type certState struct {
	cert      *tls.Certificate
	files     certPEM // the file contents that cert was parsed from
	checkedAt time.Time
	loadErr   string    // why the current files could not be loaded; empty if they were
	loggedAt  time.Time // when loadErr was last logged
}

// certPEM holds the contents of the certificate and key files. Changes are detected by content, because tools that
// unpack or copy files can leave the modification time and size unchanged.
type certPEM struct{ cert, key string }

// LoadCerts loads a certificate and returns its CertReloader, or nil if certFile is empty. Errors begin with
// tls_cert and tls_key, the names of the two settings in every configuration section.
func LoadCerts(fs FS, log *slog.Logger, certFile, keyFile string) (*CertReloader, error) {
	if certFile == "" {
		return nil, nil
	}
	c := &CertReloader{fs: fs, certFile: certFile, keyFile: keyFile, log: log}
	c.conf = c.newConfig()
	contents, err := c.readFiles()
	if err == nil {
		err = c.install(contents)
	}
	if err != nil {
		return nil, fmt.Errorf("tls_cert, tls_key: %w", err)
	}
	return c, nil
}

// NewManagedCerts returns a CertReloader that has no files. The caller renews the certificate with Set, and is
// responsible for warnings about it.
func NewManagedCerts(cert *tls.Certificate) *CertReloader {
	c := &CertReloader{}
	c.conf = c.newConfig()
	c.Set(cert)
	return c
}

// Set replaces the certificate of a CertReloader from NewManagedCerts. cert.Leaf must be set.
func (c *CertReloader) Set(cert *tls.Certificate) { c.current.Store(&certState{cert: cert}) }

func (c *CertReloader) newConfig() *tls.Config {
	// Exchange Online drops the connection if a session ticket arrives after the handshake, which delays its mail
	// for hours. No client needs session tickets.
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: c.getCertificate, SessionTicketsDisabled: true}
}

// Config returns a server configuration that requires TLS 1.2 or later, disables session tickets and otherwise uses
// the defaults of crypto/tls.
func (c *CertReloader) Config() *tls.Config { return c.conf }

func (c *CertReloader) getCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return c.refresh().cert, nil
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

// Warning returns a message for the operator if the certificate is about to expire or its replacement cannot be
// loaded, and "" otherwise. Renewal tools act when a third of the lifetime is left, so the warning starts no
// earlier than the last sixth.
func (c *CertReloader) Warning() string {
	if c == nil || c.certFile == "" {
		return ""
	}
	cur := c.refresh()
	notAfter := cur.notAfter()
	remaining := time.Until(notAfter)
	expiry := "expires on"
	if remaining <= 0 {
		expiry = "expired on"
	}
	expiry = fmt.Sprintf("%s %s", expiry, notAfter.UTC().Format("2006-01-02 15:04 MST"))
	switch lifetime := notAfter.Sub(cur.cert.Leaf.NotBefore); {
	case cur.loadErr != "":
		return fmt.Sprintf("cannot load the new certificate in %s (%s); still using the previous one, which %s", c.certFile, cur.loadErr, expiry)
	case remaining < min(lifetime/6, certExpiryWarning):
		return fmt.Sprintf("the certificate in %s %s: renew it; the new file is loaded without a restart", c.certFile, expiry)
	}
	return ""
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
	c.current.Store(&certState{cert: &pair, files: f, checkedAt: time.Now()})
	return nil
}
