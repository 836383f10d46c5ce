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
	patience       = 10 * time.Second // for all of it, from DNS to the answer
	maxAnswerBytes = 4 << 10
	maxHeaderBytes = 16 << 10
	maxIdle        = 32 // connections that are kept for the next call
	idleTime       = 30 * time.Second
	maxCABytes     = 4 << 20
)

// transport makes the calls. Used without an http.Client it follows no redirection, and it knows no proxy.
func (s *Sender) transport(c Config) (*http.Transport, error) {
	open, err := smtpclient.ParseNetworks(c.Networks)
	if err != nil {
		return nil, err
	}
	secure := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CAFile != "" {
		text, err := host.ReadFile(s.d.Host.FS, c.CAFile, maxCABytes)
		if err != nil {
			return nil, fmt.Errorf("events.ca_file: %w", err)
		}
		if secure.RootCAs, err = x509.SystemCertPool(); err != nil {
			secure.RootCAs = x509.NewCertPool()
		}
		if !secure.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("events.ca_file: %s contains no PEM certificate", c.CAFile)
		}
	}
	f := &fence{host: s.d.Host, own: s.own, open: open}
	return &http.Transport{DialContext: f.dial, TLSClientConfig: secure, TLSHandshakeTimeout: patience, DisableCompression: true,
		MaxResponseHeaderBytes: maxHeaderBytes, MaxIdleConns: maxIdle, MaxIdleConnsPerHost: maxIdle, IdleConnTimeout: idleTime}, nil
}

// sign is the field webhook-signature of the Standard Webhooks scheme.
func sign(secrets [][]byte, id, stamp string, body []byte) string {
	all := make([]string, len(secrets))
	for i, secret := range secrets {
		mac := hmac.New(sha256.New, secret)
		mac.Write([]byte(id + "." + stamp + "."))
		mac.Write(body)
		all[i] = "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	}
	return strings.Join(all, " ")
}

// call tells a webhook of an event. An error is ours, and the call does not count.
func (s *Sender) call(ctx context.Context, h *events.Hook, e *events.Event) (events.Call, error) {
	c, began := events.Call{At: s.d.Now(), Event: e.Place, Kind: e.Kind}, time.Now()
	bounded, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	status, words, err := s.post(bounded, h, e, c.At)
	switch {
	case err != nil && ctx.Err() != nil:
		return c, ctx.Err()
	case errors.Is(err, errUnknown):
		return c, &mail.Error{Kind: mail.Unavailable, Err: err}
	case err != nil:
		words = causeOf(err)
	}
	c.Status, c.Words, c.Took = status, smtpclient.Printable(strings.Join(strings.Fields(words), " "), events.MaxWords), time.Since(began)
	s.calls.WithLabelValues(outcome(&c, err)).Inc()
	return c, nil
}

func (s *Sender) post(ctx context.Context, h *events.Hook, e *events.Event, now mail.Time) (status int, words string, err error) {
	body, id, stamp := s.d.Body(h.Login, e), e.Place.Cursor(h.Login), strconv.FormatInt(now.Std().Unix(), 10)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, h.URL, bytes.NewReader(body))
	if err != nil || req.URL.Scheme != "https" {
		return 0, "", errors.New("the URL is not a valid https URL")
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "bsmtpd")
	req.Header.Set("Webhook-Id", id)
	req.Header.Set("Webhook-Timestamp", stamp)
	req.Header.Set("Webhook-Signature", sign(h.Secrets(now), id, stamp, body))
	req.Header["Idempotency-Key"] = nil // is not sent; net/http then tries again where a kept connection was closed
	resp, err := s.set.Load().transport.RoundTrip(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	answer, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes)) // the status has said it
	switch resp.StatusCode / 100 {
	case 2:
		return resp.StatusCode, "", nil
	case 3:
		return resp.StatusCode, "redirects are not followed; Location: " + resp.Header.Get("Location"), nil
	}
	return resp.StatusCode, string(answer), nil
}

// causeOf says why there was no answer, without the addresses of this machine.
func causeOf(err error) string {
	var op *net.OpError
	var late net.Error
	switch {
	case errors.As(err, &late) && late.Timeout():
		return fmt.Sprintf("no response within %d seconds", patience/time.Second)
	case errors.Is(err, io.EOF):
		return "connection closed without a response"
	case errors.As(err, &op):
		return op.Err.Error()
	}
	return err.Error()
}

func outcome(c *events.Call, err error) string {
	switch {
	case c.Taken():
		return "taken"
	case c.Status != 0:
		return "refused"
	case errors.Is(err, errInner):
		return "barred"
	}
	return "unanswered"
}
