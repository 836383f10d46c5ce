package acme

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/mholt/acmez/v3"
	acmeapi "github.com/mholt/acmez/v3/acme"

	"bsmtpd/host"
	"bsmtpd/mail"
)

const orderTimeout = 10 * time.Minute // for all challenge types together, not counting Config.DNSWait

// Roots returns the root certificates for connections to the CA, or nil for those of the system. Errors begin with
// the configuration key.
func (c Config) Roots(fs host.FS) (*x509.CertPool, error) {
	if c.CAFile == "" {
		return nil, nil
	}
	data, err := host.ReadFile(fs, c.CAFile, maxFileBytes)
	if err != nil {
		return nil, fmt.Errorf("acme.ca_file: %w", err)
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if !roots.AppendCertsFromPEM(data) {
		return nil, fmt.Errorf("acme.ca_file: %s contains no PEM certificate", c.CAFile)
	}
	return roots, nil
}

// orderFromCA obtains a PEM certificate chain for key from the configured CA.
func (m *Manager) orderFromCA(ctx context.Context, key crypto.Signer) ([]byte, error) {
	base, err := m.newHTTPTransport()
	if err != nil {
		return nil, err
	}
	defer base.CloseIdleConnections()
	return m.orderVia(ctx, key, &caTransport{base: base})
}

// orderVia obtains a PEM certificate chain. It places one order for each usable challenge type until one succeeds,
// because a failed challenge invalidates its order (RFC 8555 section 7.1.6).
func (m *Manager) orderVia(ctx context.Context, key crypto.Signer, transport *caTransport) (_ []byte, err error) {
	timeout := orderTimeout + m.cfg.DNSWait
	lease, err := m.acquireLease(ctx, timeout)
	if err != nil {
		return nil, err
	}
	defer lease.release(ctx)
	kinds, skipped := m.usableChallenges(lease.listening)
	if len(kinds) == 0 {
		if m.cfg.EABKeyID == "" {
			return nil, fmt.Errorf("%w: %s", errNoListener, strings.Join(skipped, "; "))
		}
		kinds = []string{noChallenge}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer func() {
		if err != nil && transport.refusal != nil {
			err = retryAfterError{err, transport.notBefore}
		}
	}()
	client := &acmeapi.Client{Directory: m.cfg.Directory, HTTPClient: &http.Client{Transport: transport}, UserAgent: "bsmtpd",
		PollInterval: pollInterval, PollTimeout: timeout}
	account, err := m.account(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("account at %s: %s%s", m.cfg.Directory, describe(err), m.cfg.accountAdvice(err))
	}
	var failures []string
	for _, kind := range kinds {
		var solver acmez.Solver = lease
		if kind == dns01 {
			solver = &dnsSolver{command: m.cfg.DNSHook, wait: m.cfg.DNSWait, run: m.deps.Host.DNSHook, log: m.deps.Log}
		}
		orderer := acmez.Client{Client: client, ChallengeSolvers: map[string]acmez.Solver{kind: solver}}
		chains, err := orderer.ObtainCertificateForSANs(ctx, account, key, m.names)
		if err == nil && len(chains) > 0 {
			return chains[0].ChainPEM, nil
		}
		if err == nil {
			err = errors.New("the CA returned no certificate")
		}
		failures = append(failures, kind+": "+describe(err)+m.portAdvice(kind, err))
		if ctx.Err() != nil || transport.refusal != nil || problemType(err) == acmeapi.ProblemTypeRateLimited {
			skipped = nil // another challenge type would not have helped
			break
		}
	}
	return nil, errors.New(strings.Join(append(failures, skipped...), "; "))
}

// problemType returns the ACME error type of err (RFC 8555 section 6.7), or "" if it does not come from the CA.
func problemType(err error) string {
	problem, _ := errors.AsType[acmeapi.Problem](err)
	return problem.Type
}

// describe returns an error of the ACME library as one short, printable line. The text may come from the CA, or
// from whichever server answered its challenge request.
func describe(err error) string {
	text := err.Error()
	if problem := (acmeapi.Problem{}); errors.As(err, &problem) {
		text = strings.TrimPrefix(problem.Type, acmeapi.ProblemTypeNamespace) + ": " + problem.Detail
		if authz, ok := problem.Resource.(acmeapi.Authorization); ok {
			text = authz.IdentifierValue() + ": " + text
		}
		for _, sub := range problem.Subproblems {
			text += ", " + sub.Detail
		}
	}
	text = mail.Shorten(strings.ToValidUTF8(text, ""), maxErrorBytes, "...")
	return strings.Join(strings.Fields(mail.ReplaceUnprintable(text, ' ')), " ")
}
