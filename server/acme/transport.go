package acme

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"time"

	acmeapi "github.com/mholt/acmez/v3/acme"

	"bsmtpd/host"
)

const (
	requestTimeout   = 30 * time.Second // for one request to the CA
	maxResponseBytes = 1 << 20

	pollInterval    = time.Second     // unless the CA asks for a longer one
	maxPollInterval = 4 * time.Minute // allows two polls within orderTimeout

	maxResendDelay = time.Minute    // a refusal with a longer Retry-After ends the attempt
	maxResends     = 3              // in one attempt
	maxRetryAfter  = 24 * time.Hour // so that one wrong header cannot let the certificate expire
)

// caTransport sends the requests of one attempt to the CA, limits their duration and response size, and obeys
// Retry-After (RFC 8555 section 6.6). It is not safe for concurrent use.
type caTransport struct {
	base    http.RoundTripper
	resends int

	// refusal is the response that ended the attempt, or nil. It also answers all further requests, because the ACME
	// library retries without regard to Retry-After.
	refusal   *bufferedResponse
	notBefore time.Time // from the refusal's Retry-After
}

// bufferedResponse is a response whose body has been read.
type bufferedResponse struct {
	head http.Response
	body []byte
}

// open returns a copy of the response with an unread body.
func (b *bufferedResponse) open() *http.Response {
	resp := b.head
	resp.Body = io.NopCloser(bytes.NewReader(b.body))
	return &resp
}

// isTemporaryError reports whether the CA is unavailable or has applied a rate limit, for which RFC 8555 prescribes
// no status code.
func (b *bufferedResponse) isTemporaryError() bool {
	status := b.head.StatusCode
	return status == http.StatusTooManyRequests || status >= 500 || status >= 400 && bytes.Contains(b.body, []byte(acmeapi.ProblemTypeRateLimited))
}

// RoundTrip implements http.RoundTripper. After a short delay it resends a refused request, so that the order is not
// lost. If the CA then rejects the nonce as used, the ACME library signs the request again.
func (t *caTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	for t.refusal == nil {
		resp, err := t.send(r)
		if err != nil {
			return nil, err
		}
		delay, valid := parseRetryAfter(resp.head.Header, time.Now())
		delay = max(delay, pollInterval)
		switch {
		case !valid || !resp.isTemporaryError():
			// The library polls at this interval. It sets no limits, and fails the order if it cannot parse the value.
			resp.head.Header.Set("Retry-After", strconv.Itoa(int(min(delay, maxPollInterval).Seconds())))
			return resp.open(), nil
		case delay > maxResendDelay || t.resends == maxResends:
			t.refusal, t.notBefore = resp, time.Now().Add(delay)
		default:
			t.resends++
			if err := host.Sleep(r.Context(), delay); err != nil {
				return nil, err
			}
		}
	}
	return t.refusal.open(), nil
}

// send sends a copy of the request, and reads the whole response.
func (t *caTransport) send(r *http.Request) (_ *bufferedResponse, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	if r = r.Clone(ctx); r.GetBody != nil {
		if r.Body, err = r.GetBody(); err != nil {
			return nil, err
		}
	}
	resp, err := t.base.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxResponseBytes))
	return &bufferedResponse{*resp, body}, err
}

// parseRetryAfter returns the delay in a Retry-After header (RFC 9110 section 10.2.3), from zero to maxRetryAfter. A
// date is compared with the response's Date if it has one, because the clocks may differ.
func parseRetryAfter(h http.Header, now time.Time) (delay time.Duration, valid bool) {
	value := h.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
		return min(time.Duration(seconds)*time.Second, maxRetryAfter), true
	}
	until, err := http.ParseTime(value)
	if err != nil {
		return 0, false
	}
	if date, err := http.ParseTime(h.Get("Date")); err == nil {
		now = date
	}
	return min(max(until.Sub(now), 0), maxRetryAfter), true
}

// retryAfterError is the error of an attempt after which the CA accepts no other until notBefore.
type retryAfterError struct {
	error
	notBefore time.Time
}

func (m *Manager) newHTTPTransport() (*http.Transport, error) {
	roots, err := m.cfg.Roots(m.deps.Host.FS)
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return m.deps.Host.Net.Dial(ctx, network, netip.Addr{}, address)
	}
	return &http.Transport{DialContext: dial, TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, MaxResponseHeaderBytes: maxResponseBytes}, nil
}
