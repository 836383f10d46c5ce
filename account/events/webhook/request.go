package webhook

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"time"

	"bsmtpd/account/events"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
)

// Limits of a webhook request.
const (
	requestTimeout   = 10 * time.Second // from the DNS lookup to the end of the response
	maxResponseBytes = 4 << 10
	maxHeaderBytes   = 16 << 10
	maxIdleConns     = 32 // connections kept for reuse
	idleConnTimeout  = 30 * time.Second
	maxCABytes       = 4 << 20
)

// newTransport returns the transport for webhook requests. It uses no proxy, and it follows no redirects because it
// is used without an http.Client.
func (s *Sender) newTransport(c Config) (*http.Transport, error) {
	allowed, err := smtpclient.ParseOwnNetworks(c.Networks)
	if err != nil {
		return nil, err
	}
	tlsConfig := &tls.Config{MinVersion: tls.VersionTLS12}
	if tlsConfig.RootCAs, err = loadRootCAs(s.deps.Host.FS, c); err != nil {
		return nil, err
	}
	dialer := &restrictedDialer{host: s.deps.Host, clusterAddrs: s.clusterAddrs, allowed: allowed}
	return &http.Transport{DialContext: dialer.dial, TLSClientConfig: tlsConfig, TLSHandshakeTimeout: requestTimeout, DisableCompression: true,
		MaxResponseHeaderBytes: maxHeaderBytes, MaxIdleConns: maxIdleConns, MaxIdleConnsPerHost: maxIdleConns, IdleConnTimeout: idleConnTimeout}, nil
}

// loadRootCAs returns the system's CAs and those in c.CAFile, or nil if that is not set.
func loadRootCAs(fsys host.FS, c Config) (*x509.CertPool, error) {
	if c.CAFile == "" {
		return nil, nil
	}
	caPEM, err := host.ReadFile(fsys, c.CAFile, maxCABytes)
	if err != nil {
		return nil, fmt.Errorf("events.ca_file: %w", err)
	}
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	if !pool.AppendCertsFromPEM(caPEM) {
		return nil, fmt.Errorf("events.ca_file: %s contains no PEM certificate", c.CAFile)
	}
	return pool, nil
}

// CheckCAFile returns an error if c.CAFile is set but unusable.
func CheckCAFile(fsys host.FS, c Config) error {
	_, err := loadRootCAs(fsys, c)
	return err
}

// sign returns the value of the Webhook-Signature header, as defined by Standard Webhooks.
func sign(secrets [][]byte, id, timestamp string, body []byte) string {
	signatures := make([]string, len(secrets))
	for i, secret := range secrets {
		mac := hmac.New(sha256.New, secret)
		mac.Write([]byte(id + "." + timestamp + "."))
		mac.Write(body)
		signatures[i] = "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	}
	return strings.Join(signatures, " ")
}

// deliver sends one event to a webhook. A failure of the endpoint is reported in the Attempt. An error is a local
// failure, and the attempt does not count.
func (s *Sender) deliver(ctx context.Context, h *events.Hook, e *events.Event) (events.Attempt, error) {
	attempt := events.Attempt{At: s.deps.Now(), Event: e.Position, Kind: e.Kind}
	start := time.Now()
	reqCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	status, response, err := s.post(reqCtx, h, e, attempt.At)
	switch {
	case err != nil && ctx.Err() != nil:
		return attempt, ctx.Err()
	case errors.Is(err, errClusterAddrsUnknown):
		return attempt, &mail.Error{Kind: mail.Unavailable, Err: err}
	case err != nil:
		response = describeError(err)
		attempt.Cause = causeOf(err)
	case status/100 != 2:
		attempt.Cause = events.CauseOther
	}
	attempt.Status, attempt.Response, attempt.Duration = status, smtpclient.Printable(strings.Join(strings.Fields(response), " "), events.MaxResponseBytes), time.Since(start)
	s.attempts.WithLabelValues(outcomeLabel(&attempt, err)).Inc()
	return attempt, nil
}

func (s *Sender) post(ctx context.Context, h *events.Hook, e *events.Event, now mail.Time) (status int, response string, err error) {
	body, id, timestamp := s.deps.EncodeEvent(h.Login, e), e.Position.Cursor(h.Login), strconv.FormatInt(now.Std().Unix(), 10)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, h.URL, bytes.NewReader(body))
	if err != nil || req.URL.Scheme != "https" {
		return 0, "", errors.New("the URL is not a valid https URL")
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "bsmtpd")
	req.Header.Set("Webhook-Id", id)
	req.Header.Set("Webhook-Timestamp", timestamp)
	req.Header.Set("Webhook-Signature", sign(h.Secrets(now), id, timestamp, body))
	req.Header["Idempotency-Key"] = nil // not sent, but lets net/http retry if a reused connection was closed
	resp, err := s.settings.Load().transport.RoundTrip(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	respBody, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes)) // only the status decides the outcome
	switch resp.StatusCode / 100 {
	case 2:
		return resp.StatusCode, "", nil
	case 3:
		return resp.StatusCode, "redirects are not followed; Location: " + resp.Header.Get("Location"), nil
	}
	return resp.StatusCode, string(respBody), nil
}

// describeError explains why there was no response, without revealing local addresses.
func describeError(err error) string {
	var opErr *net.OpError
	var netErr net.Error
	switch {
	case errors.As(err, &netErr) && netErr.Timeout():
		return fmt.Sprintf("no response within %d seconds", requestTimeout/time.Second)
	case errors.Is(err, io.EOF):
		return "connection closed without a response"
	case errors.As(err, &opErr):
		return opErr.Err.Error()
	}
	return err.Error()
}

// causeOf returns the cause of a request that got no response.
func causeOf(err error) events.Cause {
	info := smtpclient.FaultOf(err)
	isTLS := errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError))
	switch {
	case errors.Is(err, errBlockedAddr):
		return events.CauseAddressBlocked
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return events.CauseUnknownCA
	case info.Cause == fault.Closed:
		return events.CauseRefused
	case info.Cause == fault.NoName:
		return events.CauseNoName
	case info.Cause == fault.DNS:
		return events.CauseDNS
	case info.TimedOut:
		return events.CauseTimeout
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return events.CauseUnreachable
	case isTLS, info.Cause == fault.TLS, info.Cause == fault.CertRefused:
		return events.CauseTLS
	case info.Cause == fault.Lost:
		return events.CauseLost
	}
	return events.CauseOther
}

func outcomeLabel(attempt *events.Attempt, err error) string {
	switch {
	case attempt.Succeeded():
		return "taken"
	case attempt.Status != 0:
		return "refused"
	case errors.Is(err, errBlockedAddr):
		return "barred"
	}
	return "unanswered"
}
