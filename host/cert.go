package host

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"
)

const (
	// CertPollInterval is how often the files are looked at, at most.
	CertPollInterval  = 10 * time.Second
	certLogInterval   = time.Hour // how often the log hears that the same is wrong with them
	maxCertBytes      = 1 << 20
	certExpiryWarning = 14 * 24 * time.Hour // the end of a certificate of a year; others sooner
)

// CertReloader holds the certificate and takes a new one when its files change. The
// files are looked at during a handshake, so nothing runs while nobody comes.
type CertReloader struct {
	fs                FS
	certFile, keyFile string
	log               *slog.Logger
	conf              *tls.Config

	current    atomic.Pointer[certState]
	refreshing atomic.Bool // one handshake looks, the others go on with what is held
}

type certState struct {
	cert      *tls.Certificate
	files     certPEM // that it came from
	checkedAt time.Time
	loadErr   string    // why the files of now are not in use
	loggedAt  time.Time // when the log heard of that
}

// certPEM are read whole each time: tools that unpack or copy them give new ones the time and size of the old.
type certPEM struct{ cert, key string }

// LoadCerts reads the files for the first time. Without files it returns nil. Errors
// begin with the names that the two settings have everywhere, tls_cert and tls_key.
func LoadCerts(fs FS, log *slog.Logger, certFile, keyFile string) (*CertReloader, error) {
	if certFile == "" {
		return nil, nil
	}
	c := &CertReloader{fs: fs, certFile: certFile, keyFile: keyFile, log: log}
	// Exchange Online gives up a connection on which a session ticket comes after the
	// handshake, and its mail waits for hours. No client misses them.
	c.conf = &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: c.getCertificate, SessionTicketsDisabled: true}
	contents, err := c.readFiles()
	if err == nil {
		err = c.install(contents)
	}
	if err != nil {
		return nil, fmt.Errorf("tls_cert, tls_key: %w", err)
	}
	return c, nil
}

// Config is for a server: TLS 1.2 or later, otherwise as the library thinks best.
func (c *CertReloader) Config() *tls.Config { return c.conf }

func (c *CertReloader) getCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return c.refresh().cert, nil
}

// refresh gives what is held, after a look at the files if it is time.
func (c *CertReloader) refresh() *certState {
	cur := c.current.Load()
	if time.Since(cur.checkedAt) < CertPollInterval || !c.refreshing.CompareAndSwap(false, true) {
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

// Warning says what an operator has to do before other programs trust this certificate no more; empty: nothing.
// Whoever renews certificates does it when a third of their life is left.
func (c *CertReloader) Warning() string {
	if c == nil {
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
