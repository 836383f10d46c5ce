// Package acme obtains and renews a node's TLS certificates from an ACME certificate authority (RFC 8555).
//
// Each node orders its own certificate and keeps its keys in its data directory, so no private key is replicated.
// The CA may connect to any node, so the ordering node sends its pending challenges to all the others.
package acme

import (
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
)

const (
	maxRetry      = 6 * time.Hour
	checkInterval = time.Hour // longest sleep, so that a change of the wall clock is noticed
	maxErrorBytes = 500       // of the error of one challenge type, which may quote the CA
	timeFormat    = "2006-01-02 15:04 MST"
)

// Deps holds the dependencies of a Manager.
type Deps struct {
	Host     host.Host
	Node     string
	Hostname string
	Dir      string // for the keys and the certificate; created if missing

	// TLSAddrs lists the listeners of other services that use Manager.Certs and may receive port 443.
	TLSAddrs []string

	// Peers returns the RPC client and the names of the other nodes. The client is nil on a standalone node.
	Peers func() (*http.Client, []string)

	// Wrap adds other services to the challenge ports. Serve calls it once. It may be nil.
	Wrap func(challenges http.Handler) http.Handler

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Manager keeps the node's certificates valid. If ACME is disabled, its methods do nothing.
type Manager struct {
	cfg        Config
	deps       Deps
	names      []string
	rsa, ecdsa certificate        // ecdsa has only a key unless Config.ECDSA is set
	certs      *host.CertReloader // nil if ACME is disabled
	challenges challengeTable
	server     challengeServer
	retryNow   chan struct{} // capacity 1

	// order obtains a PEM certificate chain from the CA. Tests replace it.
	order func(context.Context, crypto.Signer) ([]byte, error)
}

// certificate is the RSA or the ECDSA certificate. Each has its own files, renewal time and backoff.
type certificate struct {
	algorithm x509.PublicKeyAlgorithm
	store     store
	install   func(*tls.Certificate) // passes a certificate to the listeners

	notBefore time.Time // limits the rate of orders if a wrong clock makes each new certificate look old

	mu    sync.Mutex // guards state, which only Run changes after Open
	state state
}

// state is the current certificate and the outcome of the latest orders.
type state struct {
	leaf      *x509.Certificate // nil until a CA has issued a certificate
	directory string            // the CA that issued leaf
	unsaved   []byte            // the chain of leaf, if it could not be written yet
	failure   failure
}

// New returns a Manager. Call Open before the other methods, except Handlers.
func New(cfg Config, deps Deps) *Manager {
	m := &Manager{cfg: cfg, deps: deps, retryNow: make(chan struct{}, 1)}
	m.rsa = certificate{algorithm: x509.RSA, store: newStore(deps.Host, deps.Dir, "")}
	m.ecdsa = certificate{algorithm: x509.ECDSA, store: newStore(deps.Host, deps.Dir, ecdsaPrefix)}
	m.order = m.orderFromCA
	deps.Metrics.GaugeFunc("acme_failures",
		"Consecutive failed attempts to obtain or renew this node's ACME certificates. See bsmtpd status for the reason.",
		func() float64 { return float64(m.failures()) })
	deps.Metrics.GaugeFunc("acme_certificate_expiry_timestamp_seconds",
		"Expiry of this node's RSA certificate from ACME in Unix time, or 0 if it has none.", m.rsa.expiry)
	deps.Metrics.GaugeFunc("acme_ecdsa_certificate_expiry_timestamp_seconds",
		"Expiry of this node's ECDSA certificate from ACME in Unix time, or 0 if it has none.", m.ecdsa.expiry)
	return m
}

// Open loads the stored certificates, and creates the private keys on first use. If there is no RSA certificate yet,
// it creates a self-signed one, so that clients that use opportunistic TLS can deliver mail. It does the same if the
// RSA key is damaged or cannot be created.
func (m *Manager) Open() (err error) {
	if !m.cfg.Enabled() {
		return nil
	}
	if m.names, err = m.cfg.CertificateNames(m.deps.Hostname); err != nil {
		return fmt.Errorf("acme: %w; set node.hostname", err)
	}
	if _, err := m.cfg.Roots(m.deps.Host.FS); err != nil {
		return err
	}
	cert := m.restore(&m.rsa)
	if cert == nil {
		if cert, err = m.rsa.store.selfSigned(m.names); err != nil {
			return fmt.Errorf("acme: create a temporary certificate: %w", err)
		}
	}
	m.certs = host.NewManagedCerts(cert)
	m.certs.Config().GetConfigForClient = m.challenges.tlsConfig
	m.rsa.install = m.certs.Set
	m.ecdsa.install = m.certs.SetECDSA
	if m.cfg.ECDSA {
		m.ecdsa.install(m.restore(&m.ecdsa))
	} else if err := m.ecdsa.store.open(); err != nil { // a TLSA record must be published before its key is used
		m.deps.Log.Warn("cannot prepare the key for acme.ecdsa", "error", err)
	}
	return nil
}

// restore sets the state of c from its files. It returns the stored certificate, or nil if there is no usable one.
func (m *Manager) restore(c *certificate) *tls.Certificate {
	var st state
	cert, err := m.load(c, &st)
	if err == nil { // otherwise Run tries again at once, and reports the error
		st.failure = c.store.loadFailure(m.settingsDigest())
	}
	if time.Now().Before(m.renewalTime(st)) {
		st.failure = failure{} // the node stopped between saving the certificate and deleting the failure
	}
	c.setState(st)
	return cert
}

// load opens the store, and records its certificate in st. The certificate is nil if there is no usable one.
func (m *Manager) load(c *certificate, st *state) (*tls.Certificate, error) {
	if err := c.store.open(); err != nil {
		return nil, err
	}
	cert, directory, err := c.store.loadCertificate()
	if err != nil {
		m.deps.Log.Warn("cannot use the stored ACME certificate; ordering a new one; if its key was lost, update any TLSA records and pins",
			"error", err)
	}
	if c == &m.ecdsa && directory != m.cfg.Directory {
		return nil, nil // clients may distrust the former CA, and would not get the RSA certificate from the new one
	}
	if cert != nil {
		st.leaf, st.directory = cert.Leaf, directory
	}
	return cert, nil
}

// Certs returns the certificate for listeners that have no certificate file, or nil if ACME is disabled. Those
// listeners also answer tls-alpn-01 challenges.
func (m *Manager) Certs() *host.CertReloader { return m.certs }

func (m *Manager) failures() int {
	return m.rsa.snapshot().failure.Count + m.ecdsa.snapshot().failure.Count
}

// expiry returns the end of the certificate's validity in Unix time, or 0 if no CA has issued one.
func (c *certificate) expiry() float64 {
	if leaf := c.snapshot().leaf; leaf != nil {
		return float64(leaf.NotAfter.Unix())
	}
	return 0
}

func (c *certificate) snapshot() state {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

func (c *certificate) setState(st state) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.state = st
}

// RetryNow ends the delay after a failed order, except for the part that the CA has asked for. It never renews a
// certificate early.
func (m *Manager) RetryNow() {
	if m.failures() == 0 {
		return
	}
	select {
	case m.retryNow <- struct{}{}:
	default:
	}
}

// Run orders and renews the certificates until ctx is canceled.
func (m *Manager) Run(ctx context.Context) error {
	if !m.cfg.Enabled() {
		return nil
	}
	for ctx.Err() == nil {
		c := m.nextCertificate()
		if wait := time.Until(m.nextAttempt(c)); wait > 0 {
			select {
			case <-ctx.Done():
			case <-time.After(min(wait, checkInterval)):
			case <-m.retryNow:
				m.endBackoff(&m.rsa)
				m.endBackoff(&m.ecdsa)
			}
			continue
		}
		m.attempt(ctx, c)
		c.notBefore = time.Now().Add(m.cfg.Retry)
		if !time.Now().Before(m.renewalTime(c.snapshot())) {
			c.notBefore = time.Now().Add(24 * time.Hour)
		}
	}
	return nil
}

// nextCertificate returns the certificate to order next. ECDSA waits while the RSA certificate needs an order, so
// that the two do not compete for the CA's rate limits.
func (m *Manager) nextCertificate() *certificate {
	rsaIsCurrent := time.Now().Before(m.renewalTime(m.rsa.snapshot()))
	if m.cfg.ECDSA && rsaIsCurrent && m.nextAttempt(&m.ecdsa).Before(m.nextAttempt(&m.rsa)) {
		return &m.ecdsa
	}
	return &m.rsa
}

// nextAttempt returns when c is to be ordered.
func (m *Manager) nextAttempt(c *certificate) time.Time {
	st := c.snapshot()
	if st.failure.Count > 0 {
		return st.failure.Next
	}
	if due := m.renewalTime(st); due.After(c.notBefore) {
		return due
	}
	return c.notBefore
}

// endBackoff moves the retry of a failed order to the earliest time that the CA allows.
func (m *Manager) endBackoff(c *certificate) {
	st := c.snapshot()
	if st.failure.Count == 0 {
		return
	}
	st.failure.Next = time.Now()
	if st.failure.Next.Before(st.failure.NotBefore) {
		st.failure.Next = st.failure.NotBefore
		m.deps.Log.Info("the ACME order is delayed as the CA has asked", "until", st.failure.Next.UTC().Format(timeFormat))
	}
	c.setState(st)
}

// renewalTime returns when a third of the certificate's lifetime is left. It returns the zero time if there is no
// certificate from the configured CA for all configured names.
func (m *Manager) renewalTime(st state) time.Time {
	if st.leaf == nil || st.directory != m.cfg.Directory || m.missingName(st.leaf) != "" {
		return time.Time{}
	}
	return st.leaf.NotAfter.Add(-st.leaf.NotAfter.Sub(st.leaf.NotBefore) / 3)
}

// missingName returns a configured name that leaf lacks, or "" if there is none.
func (m *Manager) missingName(leaf *x509.Certificate) string {
	for _, name := range m.names {
		if !slices.ContainsFunc(leaf.DNSNames, func(s string) bool { return strings.EqualFold(s, name) }) {
			return name
		}
	}
	return ""
}

// attempt tries once to obtain and save a certificate, and records the outcome.
func (m *Manager) attempt(ctx context.Context, c *certificate) {
	st := c.snapshot()
	err := m.renew(ctx, c, &st)
	switch {
	case err == nil:
		st.failure = failure{}
	case ctx.Err() != nil:
		return
	default:
		refusal, _ := errors.AsType[retryAfterError](err)
		delay := max(min(m.cfg.Retry<<min(st.failure.Count, 15), maxRetry), time.Until(refusal.notBefore))
		st.failure = failure{Count: st.failure.Count + 1, Next: time.Now().Add(delay), NotBefore: refusal.notBefore, Error: err.Error(), Settings: m.settingsDigest()}
		m.deps.Log.Error("cannot obtain an ACME certificate", "names", m.names, "algorithm", c.algorithm.String(),
			"failures", st.failure.Count, "retry_in", delay.Round(time.Second), "error", err)
	}
	if c.store.key != nil && !errors.Is(err, errNoListener) { // otherwise the CA was not contacted, so a restart need not wait
		if err := c.store.saveFailure(st.failure); err != nil {
			m.deps.Log.Warn("cannot record the outcome of the ACME order", "error", err)
		}
	}
	c.setState(st)
}

// renew orders a certificate, starts using it and saves it. If only saving has failed before, it repeats just that,
// because CAs limit the number of certificates.
func (m *Manager) renew(ctx context.Context, c *certificate, st *state) error {
	if c.store.key == nil {
		cert, err := m.load(c, st)
		if cert != nil {
			c.install(cert)
		}
		if err != nil || time.Now().Before(m.renewalTime(*st)) {
			return err
		}
	}
	if st.unsaved == nil || !time.Now().Before(m.renewalTime(*st)) {
		chain, err := m.order(ctx, c.store.key)
		if err != nil {
			return err
		}
		cert, err := m.accept(c, chain)
		if err != nil {
			return fmt.Errorf("the CA returned an unusable certificate: %w", err)
		}
		c.install(cert)
		st.leaf, st.directory, st.unsaved = cert.Leaf, m.cfg.Directory, chain
		m.deps.Log.Info("ACME certificate obtained", "names", m.names, "algorithm", c.algorithm.String(),
			"expires", cert.Leaf.NotAfter.UTC().Format(timeFormat))
	}
	if err := c.store.saveCertificate(st.unsaved, st.directory); err != nil {
		return fmt.Errorf("the new certificate is in use, but cannot be saved: %w", err)
	}
	st.unsaved = nil
	return nil
}

// accept parses a chain from the CA, and checks that it is for this node's key and names.
func (m *Manager) accept(c *certificate, chain []byte) (*tls.Certificate, error) {
	cert, err := c.store.withKey(chain)
	if err != nil {
		return nil, err
	}
	if name := m.missingName(cert.Leaf); name != "" {
		return nil, fmt.Errorf("it does not cover %s", name)
	}
	return cert, nil
}

// Warnings returns the problems that need the operator's attention. Each starts with a configuration key.
func (m *Manager) Warnings() (warnings []host.CertWarning) {
	if !m.cfg.Enabled() {
		return nil
	}
	add := func(problem host.CertProblem, text string) {
		warnings = append(warnings, host.CertWarning{Problem: problem, Text: text})
	}
	for _, text := range m.server.bindErrors {
		add(host.CertOther, text)
	}
	st := m.rsa.snapshot()
	problem, inUse := host.CertOther, "listeners use a self-signed certificate meanwhile"
	if st.leaf != nil {
		verb := "expires"
		problem = host.CertExpiring
		if time.Now().After(st.leaf.NotAfter) {
			problem, verb = host.CertExpired, "expired"
		}
		inUse = fmt.Sprintf("the current certificate %s on %s", verb, st.leaf.NotAfter.UTC().Format(timeFormat))
	}
	switch {
	case st.failure.Count > 0:
		add(problem, st.failure.warning("a certificate for "+m.names[0], inUse))
	case st.leaf == nil:
		add(problem, fmt.Sprintf("acme: the first certificate for %s is being ordered; %s", m.names[0], inUse))
	case problem == host.CertExpired:
		add(problem, fmt.Sprintf("acme: %s; if it is not replaced within minutes, check this node's clock", inUse))
	}
	if st := m.ecdsa.snapshot(); st.failure.Count > 0 {
		inUse = "all clients get the RSA certificate"
		if st.leaf != nil && time.Now().Before(st.leaf.NotAfter) && m.missingName(st.leaf) == "" {
			inUse += " after " + st.leaf.NotAfter.UTC().Format(timeFormat)
		}
		add(host.CertOther, st.failure.warning("an ECDSA certificate for "+m.names[0], inUse))
	}
	return warnings
}

// warning describes the failure to obtain the wanted certificate. inUse says what clients get instead.
func (f failure) warning(wanted, inUse string) string {
	sooner := `or now with "systemctl reload bsmtpd"`
	if time.Now().Before(f.NotBefore) {
		sooner = "and the CA has asked for none before " + f.NotBefore.UTC().Format(timeFormat)
	}
	return fmt.Sprintf("acme: cannot obtain %s (%s); %s; the next attempt is at %s, %s",
		wanted, f.Error, inUse, f.Next.UTC().Format(timeFormat), sooner)
}
