package resolver

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/net/idna"

	"bsmtpd/host"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/tlspolicy"
)

const (
	httpTimeout = time.Minute // for a whole request (RFC 8461 section 3.3)
	dialTimeout = 10 * time.Second
	maxDials    = 4 // addresses tried per web server
)

// httpsClient makes HTTPS requests to hosts named by untrusted domains. It does not follow redirects, and connects
// only to public addresses and ownNetworks.
type httpsClient struct {
	host        host.Host
	ownNetworks atomic.Pointer[[]netip.Prefix]
	http        *http.Client
}

func newHTTPSClient(h host.Host, roots *x509.CertPool) *httpsClient {
	c := &httpsClient{host: h}
	c.http = &http.Client{
		Timeout:       httpTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{DialContext: c.dial, DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10,
			TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}},
	}
	return c
}

func (c *httpsClient) dial(ctx context.Context, _, address string) (net.Conn, error) {
	name, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addrs, _, err := c.host.DNS.Addrs(ctx, name)
	if err != nil {
		return nil, err
	}
	err = fmt.Errorf("the address of %s is not public; to allow it, add it to delivery.own_networks", name)
	tried := 0
	for _, a := range addrs {
		if !smtpclient.IsAllowedAddr(a, *c.ownNetworks.Load()) {
			continue
		}
		if tried++; tried > maxDials {
			break
		}
		var conn net.Conn
		dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
		conn, err = c.host.Net.Dial(dialCtx, "tcp", netip.Addr{}, net.JoinHostPort(a.Unmap().String(), port))
		cancel()
		if err == nil {
			return conn, nil
		}
	}
	return nil, err
}

// fetchPolicy fetches the text of a domain's policy.
func (c *httpsClient) fetchPolicy(ctx context.Context, domain string) (string, error) {
	name, err := idna.Lookup.ToASCII(domain)
	if err != nil {
		return "", err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://mta-sts."+name+"/.well-known/mta-sts.txt", nil)
	if err != nil {
		return "", err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return "", describeError(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("the policy host returned %s; expected 200 (redirects are not followed)", resp.Status)
	}
	// "senders SHOULD validate that the media type is text/plain to guard against cases where webservers allow
	// untrusted users to host non-text content" (RFC 8461 section 3.2)
	if mediaType, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type")); mediaType != "text/plain" {
		return "", fmt.Errorf("the web server returned media type %.60q instead of text/plain", mediaType)
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, tlspolicy.MaxPolicyBytes+1))
	switch {
	case err != nil:
		return "", describeError(err)
	case len(text) > tlspolicy.MaxPolicyBytes:
		return "", errors.New("the policy is larger than 64 KiB")
	}
	return string(text), nil
}

// describeError makes an HTTP client error human-readable and removes the redundant URL.
func describeError(err error) error {
	var timeoutErr interface{ Timeout() bool }
	if errors.As(err, &timeoutErr) && timeoutErr.Timeout() {
		return errors.New("the web server did not respond in time")
	}
	if cause := errors.Unwrap(err); cause != nil {
		err = cause // strip the *url.Error
	}
	return host.SimplifyError(err)
}

// postReport submits a TLS report over HTTPS (RFC 8460 section 5.4).
func (c *httpsClient) postReport(ctx context.Context, address string, gzipped []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(gzipped))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/tlsrpt+gzip")
	resp, err := c.http.Do(req)
	if err != nil {
		return describeError(err)
	}
	resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("the web server returned %s", resp.Status)
	}
	return nil
}
