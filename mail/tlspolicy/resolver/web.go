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
	webLimit  = time.Minute // for a policy as a whole (RFC 8461 section 3.3)
	dialLimit = 10 * time.Second
	maxDials  = 4 // addresses of a web server that are tried
)

// web speaks HTTPS with servers that strangers name. None of them leads it to a machine that only this
// one can reach, nor from one server to another.
type web struct {
	host host.Host
	own  atomic.Pointer[[]netip.Prefix]
	http *http.Client
}

func newWeb(h host.Host, roots *x509.CertPool) *web {
	w := &web{host: h}
	w.http = &http.Client{
		Timeout:       webLimit,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{DialContext: w.dial, DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10,
			TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}},
	}
	return w
}

func (w *web) dial(ctx context.Context, _, address string) (net.Conn, error) {
	name, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addrs, _, err := w.host.DNS.Addrs(ctx, name)
	if err != nil {
		return nil, err
	}
	err = fmt.Errorf("the address of %s is not public; to allow it, add it to delivery.own_networks", name)
	tried := 0
	for _, a := range addrs {
		if !smtpclient.Reaches(a, *w.own.Load()) {
			continue
		}
		if tried++; tried > maxDials {
			break
		}
		var c net.Conn
		once, cancel := context.WithTimeout(ctx, dialLimit)
		c, err = w.host.Net.Dial(once, "tcp", netip.Addr{}, net.JoinHostPort(a.Unmap().String(), port))
		cancel()
		if err == nil {
			return c, nil
		}
	}
	return nil, err
}

// policy fetches the text of a domain's policy.
func (w *web) policy(ctx context.Context, domain string) (string, error) {
	name, err := idna.Lookup.ToASCII(domain)
	if err != nil {
		return "", err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://mta-sts."+name+"/.well-known/mta-sts.txt", nil)
	if err != nil {
		return "", err
	}
	answer, err := w.http.Do(r)
	if err != nil {
		return "", plain(err)
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return "", fmt.Errorf("the policy host returned %s; expected 200 (redirects are not followed)", answer.Status)
	}
	// "senders SHOULD validate that the media type is text/plain to guard against cases where
	// webservers allow untrusted users to host non-text content" (section 3.2)
	if kind, _, _ := mime.ParseMediaType(answer.Header.Get("Content-Type")); kind != "text/plain" {
		return "", fmt.Errorf("the web server returned media type %.60q instead of text/plain", kind)
	}
	text, err := io.ReadAll(io.LimitReader(answer.Body, tlspolicy.MaxPolicyBytes+1))
	switch {
	case err != nil:
		return "", plain(err)
	case len(text) > tlspolicy.MaxPolicyBytes:
		return "", errors.New("the policy is larger than 64 KiB")
	}
	return string(text), nil
}

// plain leaves out the address, which everybody knows, and says the rest in words for people.
func plain(err error) error {
	var late interface{ Timeout() bool }
	if errors.As(err, &late) && late.Timeout() {
		return errors.New("the web server did not respond in time")
	}
	if cause := errors.Unwrap(err); cause != nil {
		err = cause // of *url.Error
	}
	return host.Plain(err)
}

// post brings a report (RFC 8460 section 5.4).
func (w *web) post(ctx context.Context, address string, packed []byte) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(packed))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/tlsrpt+gzip")
	answer, err := w.http.Do(r)
	if err != nil {
		return plain(err)
	}
	answer.Body.Close()
	if answer.StatusCode/100 != 2 {
		return fmt.Errorf("the web server returned %s", answer.Status)
	}
	return nil
}
