package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"
	"unicode"

	"github.com/mholt/acmez/v3"
	acmeapi "github.com/mholt/acmez/v3/acme"

	"bsmtpd/host"
)

const (
	orderTimeout     = 10 * time.Minute // for all challenge types together, not counting Config.DNSWait
	requestTimeout   = 30 * time.Second // for one request to the CA
	pollInterval     = time.Second      // unless the CA sends Retry-After
	maxResponseBytes = 1 << 20
)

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

// orderFromCA obtains a PEM certificate chain. It places one order for each challenge type until one succeeds,
// because a failed challenge invalidates its order (RFC 8555 section 7.1.6).
func (m *Manager) orderFromCA(ctx context.Context) ([]byte, error) {
	timeout := orderTimeout + m.cfg.DNSWait
	lease, err := m.acquireLease(ctx, timeout)
	if err != nil {
		return nil, err
	}
	defer lease.release(ctx)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	httpClient, err := m.newHTTPClient()
	if err != nil {
		return nil, err
	}
	defer httpClient.CloseIdleConnections()
	client := &acmeapi.Client{Directory: m.cfg.Directory, HTTPClient: httpClient, UserAgent: "bsmtpd", PollInterval: pollInterval}
	account, err := m.account(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("account at %s: %s", m.cfg.Directory, describe(err))
	}
	var failures []string
	for _, kind := range m.cfg.challengeTypes() {
		var solver acmez.Solver = lease
		if kind == dns01 {
			solver = &dnsSolver{command: m.cfg.DNSHook, wait: m.cfg.DNSWait, run: m.deps.Host.DNSHook, log: m.deps.Log}
		}
		orderer := acmez.Client{Client: client, ChallengeSolvers: map[string]acmez.Solver{kind: solver}}
		chains, err := orderer.ObtainCertificateForSANs(ctx, account, m.store.key, m.names)
		if err == nil && len(chains) > 0 {
			return chains[0].ChainPEM, nil
		}
		if err == nil {
			err = errors.New("the CA returned no certificate")
		}
		failures = append(failures, kind+": "+describe(err))
		var problem acmeapi.Problem
		if ctx.Err() != nil || errors.As(err, &problem) && problem.Type == acmeapi.ProblemTypeRateLimited {
			break
		}
	}
	return nil, errors.New(strings.Join(failures, "; "))
}

// account returns the CA's account for the node's account key, and creates it if there is none.
func (m *Manager) account(ctx context.Context, client *acmeapi.Client) (acmeapi.Account, error) {
	key, _, err := m.store.loadKey(accountKeyFile)
	if err != nil {
		return acmeapi.Account{}, err
	}
	// Look first, because the credentials for external account binding may be valid only once.
	account, err := client.GetAccount(ctx, acmeapi.Account{PrivateKey: key})
	if problem := (acmeapi.Problem{}); !errors.As(err, &problem) || problem.Type != acmeapi.ProblemTypeAccountDoesNotExist {
		return account, err
	}
	account = acmeapi.Account{PrivateKey: key, TermsOfServiceAgreed: true}
	if m.cfg.Email != "" {
		account.Contact = []string{"mailto:" + m.cfg.Email}
	}
	if m.cfg.EABKeyID != "" {
		if err := account.SetExternalAccountBinding(ctx, client, acmeapi.EAB{KeyID: m.cfg.EABKeyID, MACKey: m.cfg.eabKey()}); err != nil {
			return account, err
		}
	}
	return client.NewAccount(ctx, account)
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
	if len(text) > maxErrorBytes {
		text = text[:maxErrorBytes] + "..."
	}
	words := strings.FieldsFunc(strings.ToValidUTF8(text, ""), func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	return strings.Join(words, " ")
}

func (m *Manager) newHTTPClient() (*http.Client, error) {
	roots, err := m.cfg.Roots(m.deps.Host.FS)
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return m.deps.Host.Net.Dial(ctx, network, netip.Addr{}, address)
	}
	return &http.Client{Timeout: requestTimeout, Transport: limitedTransport{&http.Transport{
		DialContext: dial, TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, MaxResponseHeaderBytes: maxResponseBytes,
	}}}, nil
}

// limitedTransport fails responses that are longer than maxResponseBytes.
type limitedTransport struct{ *http.Transport }

// RoundTrip implements http.RoundTripper.
func (t limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.Transport.RoundTrip(r)
	if err == nil {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponseBytes)
	}
	return resp, err
}
