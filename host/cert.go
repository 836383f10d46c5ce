package host

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"
)

const (
	// CertEvery is how often the files are looked at, at most.
	CertEvery    = 10 * time.Second
	tellEvery    = time.Hour // how often the log hears that the same is wrong with them
	maxCertBytes = 1 << 20
	warnBefore   = 14 * 24 * time.Hour // the end of a certificate of a year; others sooner
)

// Certs holds the certificate and takes a new one when its files change. The
// files are looked at during a handshake, so nothing runs while nobody comes.
type Certs struct {
	fs        FS
	cert, key string
	log       *slog.Logger
	conf      *tls.Config

	held    atomic.Pointer[heldCert]
	looking atomic.Bool // one handshake looks, the others go on with what is held
}

type heldCert struct {
	cert    *tls.Certificate
	files   certFiles // that it came from
	checked time.Time
	wrong   string    // why the files of now are not in use
	told    time.Time // when the log heard of that
}

// certFiles are read whole each time: tools that unpack or copy them give new ones the time and size of the old.
type certFiles struct{ cert, key string }

// LoadCerts reads the files for the first time. Without files it returns nil. Errors
// begin with the names that the two settings have everywhere, tls_cert and tls_key.
func LoadCerts(fs FS, log *slog.Logger, cert, key string) (*Certs, error) {
	if cert == "" {
		return nil, nil
	}
	c := &Certs{fs: fs, cert: cert, key: key, log: log}
	// Exchange Online gives up a connection on which a session ticket comes after the
	// handshake, and its mail waits for hours. No client misses them.
	c.conf = &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: c.get, SessionTicketsDisabled: true}
	files, err := c.read()
	if err == nil {
		err = c.use(files)
	}
	if err != nil {
		return nil, fmt.Errorf("tls_cert, tls_key: %w", err)
	}
	return c, nil
}

// Config is for a server: TLS 1.2 or later, otherwise as the library thinks best.
func (c *Certs) Config() *tls.Config { return c.conf }

func (c *Certs) get(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.look().cert, nil }

// look gives what is held, after a look at the files if it is time.
func (c *Certs) look() *heldCert {
	held := c.held.Load()
	if time.Since(held.checked) < CertEvery || !c.looking.CompareAndSwap(false, true) {
		return held
	}
	defer c.looking.Store(false)
	files, err := c.read()
	if err == nil && files != held.files {
		if err = c.use(files); err == nil {
			c.log.Info("TLS certificate reloaded", "file", c.cert)
			return c.held.Load()
		}
	}
	next := &heldCert{cert: held.cert, files: held.files, checked: time.Now()}
	if err != nil {
		next.wrong, next.told = err.Error(), held.told
		if next.wrong != held.wrong || time.Since(held.told) >= tellEvery {
			next.told = next.checked
			c.log.Error("cannot load the new TLS certificate; keeping the previous one", "file", c.cert, "until", held.until().UTC().Format(time.DateOnly), "error", err)
		}
	}
	c.held.Store(next)
	return next
}

func (h *heldCert) until() time.Time { return h.cert.Leaf.NotAfter }

// Warning says what an operator has to do before other programs trust this certificate no more; empty: nothing.
// Whoever renews certificates does it when a third of their life is left.
func (c *Certs) Warning() string {
	if c == nil {
		return ""
	}
	held := c.look()
	until := held.until()
	left := time.Until(until)
	end := "expires on"
	if left <= 0 {
		end = "expired on"
	}
	end = fmt.Sprintf("%s %s", end, until.UTC().Format("2006-01-02 15:04 MST"))
	switch life := until.Sub(held.cert.Leaf.NotBefore); {
	case held.wrong != "":
		return fmt.Sprintf("cannot load the new certificate in %s (%s); still using the previous one, which %s", c.cert, held.wrong, end)
	case left < min(life/6, warnBefore):
		return fmt.Sprintf("the certificate in %s %s: renew it; the new file is loaded without a restart", c.cert, end)
	}
	return ""
}

func (c *Certs) read() (f certFiles, err error) {
	cert, err := ReadFile(c.fs, c.cert, maxCertBytes)
	if err != nil {
		return f, err
	}
	key, err := ReadFile(c.fs, c.key, maxCertBytes)
	return certFiles{string(cert), string(key)}, err
}

func (c *Certs) use(f certFiles) error {
	pair, err := tls.X509KeyPair([]byte(f.cert), []byte(f.key))
	if err != nil {
		return fmt.Errorf("%s and %s: %w", c.cert, c.key, err)
	}
	c.held.Store(&heldCert{cert: &pair, files: f, checked: time.Now()})
	return nil
}
