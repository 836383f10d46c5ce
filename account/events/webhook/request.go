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
	"time"

	"bsmtpd/account/events"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Bounds of a call.
const (
	requestTimeout   = 10 * time.Second // for all of it, from DNS to the answer
	maxResponseBytes = 4 << 10
	maxHeaderBytes   = 16 << 10
	maxIdleConns     = 32 // connections that are kept for the next call
	idleConnTimeout  = 30 * time.Second
	maxCABytes       = 4 << 20
)

// newTransport makes the calls. Used without an http.Client it follows no redirection, and it knows no proxy.
func (s *Sender) newTransport(c Config) (*http.Transport, error) {
	allowed, err := smtpclient.ParseNetworks(c.Networks)
	if err != nil {
		return nil, err
	}
	tlsConfig := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CAFile != "" {
		caPEM, err := host.ReadFile(s.deps.Host.FS, c.CAFile, maxCABytes)
		if err != nil {
			return nil, fmt.Errorf("events.ca_file: %w", err)
		}
		if tlsConfig.RootCAs, err = x509.SystemCertPool(); err != nil {
			tlsConfig.RootCAs = x509.NewCertPool()
		}
		if !tlsConfig.RootCAs.AppendCertsFromPEM(caPEM) {
			return nil, fmt.Errorf("events.ca_file: %s contains no PEM certificate", c.CAFile)
		}
	}
	dialer := &restrictedDialer{host: s.deps.Host, clusterAddrs: s.clusterAddrs, allowed: allowed}
	return &http.Transport{DialContext: dialer.dial, TLSClientConfig: tlsConfig, TLSHandshakeTimeout: requestTimeout, DisableCompression: true,
		MaxResponseHeaderBytes: maxHeaderBytes, MaxIdleConns: maxIdleConns, MaxIdleConnsPerHost: maxIdleConns, IdleConnTimeout: idleConnTimeout}, nil
}

// sign is the field webhook-signature of the Standard Webhooks scheme.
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

// deliver tells a webhook of an event. An error is ours, and the call does not count.
func (s *Sender) deliver(ctx context.Context, h *events.Hook, e *events.Event) (events.Attempt, error) {
	attempt, start := events.Attempt{At: s.deps.Now(), Event: e.Position, Kind: e.Kind}, time.Now()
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
	req.Header["Idempotency-Key"] = nil // is not sent; net/http then tries again where a kept connection was closed
	resp, err := s.settings.Load().transport.RoundTrip(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	respBody, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes)) // the status has said it
	switch resp.StatusCode / 100 {
	case 2:
		return resp.StatusCode, "", nil
	case 3:
		return resp.StatusCode, "redirects are not followed; Location: " + resp.Header.Get("Location"), nil
	}
	return resp.StatusCode, string(respBody), nil
}

// describeError says why there was no answer, without the addresses of this machine.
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
