// Package client is a Go client for a node's HTTP API. A [Client] connects through the admin socket ([Socket]),
// through a URL ([URL], [SecureURL]) or in-process ([Local]).
//
// Errors are *mail.Error. Their kind is Unavailable if the node cannot be reached, and otherwise the kind that the
// node returned. [mail.CodeOf] and [mail.FieldOf] return the code and the field of a [wire.Problem]. A rate-limited
// request is retried for at most two minutes, within the deadline of its context; see [wire.RateLimited].
//
// Most methods are generated from the OpenAPI document and methods.txt, into the files *_gen.go.
package client

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"maps"
	"math"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Size limits for server responses.
const (
	maxResponseBytes = 64 << 20
	maxProblemBytes  = 1 << 20
	maxLineBytes     = 16 << 20
)

// Client makes API requests to one node. It is safe for concurrent use.
type Client struct {
	base       string // scheme and host, such as "http://admin"
	serverName string // identifies the server in error messages
	token      string
	http       *http.Client

	account mail.Login // see For
	force   bool       // see ForceDomainMoves
	noRetry bool       // return a rate limit error without waiting

	stale  bool
	onAsOf func(wire.AsOf)

	warnings *[]string // see CollectWarnings
}

// ReadStale makes all later requests read the node's local state, even if it is out of date. Requests other than
// GET then fail. If onAsOf is not nil, it is called for each response with how current that state is.
func (c *Client) ReadStale(onAsOf func(wire.AsOf)) { c.stale, c.onAsOf = true, onAsOf }

// Socket returns a client for the node whose admin socket is at path.
func Socket(n host.Net, path string) *Client {
	tr := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return n.Dial(ctx, "unix", netip.Addr{}, path)
	}}
	return &Client{base: "http://admin", serverName: path, http: &http.Client{Transport: tr}}
}

// Security holds the transport security options for SecureURL.
type Security struct {
	CA         []byte // trusted CA certificates in PEM format; nil for the system roots
	PlainToken bool   // allow sending the token over plain HTTP to a non-loopback host
}

// URL returns a client for the node at an HTTP or HTTPS URL. It authenticates with a bearer token.
func URL(n host.Net, server, token string) (*Client, error) {
	return SecureURL(n, server, token, Security{})
}

// SecureURL is like URL, with custom transport security options.
func SecureURL(n host.Net, server, token string, sec Security) (*Client, error) {
	if !strings.Contains(server, "://") {
		server = "http://" + server
	}
	u, err := url.Parse(server)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || strings.Trim(u.Path, "/") != "" {
		return nil, mail.Failf(mail.Invalid, "invalid server URL %q; use a URL such as http://127.0.0.1:8025", server)
	}
	if token != "" && u.Scheme == "http" && !sec.PlainToken && !isLoopback(u.Hostname()) {
		return nil, mail.Failf(mail.Invalid, "the token would be sent to %s unencrypted; use https://%s, or --plain-token to allow this", u.Host, u.Host)
	}
	tr := &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		return n.Dial(ctx, network, netip.Addr{}, addr)
	}, TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12}}
	if sec.CA != nil {
		tr.TLSClientConfig.RootCAs = x509.NewCertPool()
		if !tr.TLSClientConfig.RootCAs.AppendCertsFromPEM(sec.CA) {
			return nil, mail.Fail(mail.Invalid, "the CA bundle contains no PEM certificate")
		}
	}
	return &Client{base: u.Scheme + "://" + u.Host, serverName: u.Host, token: token, http: &http.Client{Transport: tr,
		// Do not follow redirects, which could leak the token to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}}, nil
}

// Local returns a client that calls a node in the same process. h is the handler that the node uses for TCP
// clients, and remoteAddr is the client address to which requests are attributed. This client does not retry
// rate-limited requests.
func Local(h http.Handler, token, remoteAddr string) *Client {
	return &Client{base: "http://here", serverName: "this node", token: token, noRetry: true, http: &http.Client{Transport: localTransport{h, remoteAddr}}}
}

// For returns a copy of the client that acts on behalf of one account; see wire.ForHeader.
func (c *Client) For(login mail.Login) *Client {
	out := *c
	out.account = login
	return &out
}

// CollectWarnings returns a copy of the client that appends the values of wire.WarningHeader in its responses to
// warnings. The copy is not safe for concurrent use.
func (c *Client) CollectWarnings(warnings *[]string) *Client {
	out := *c
	out.warnings = warnings
	return &out
}

func isLoopback(name string) bool {
	ip, err := netip.ParseAddr(name)
	return name == "localhost" || err == nil && ip.IsLoopback()
}

// Close closes the client's idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// SizedReader is a file to upload whose size is known. The server can then refuse an oversized file before it is sent.
type SizedReader struct {
	io.Reader
	Size int64 // bytes that Reader returns; 0 if unknown
}

// send sends a request and returns the response, whose body the caller must close. in is the request body: nil, an
// io.Reader or a BodyFunc whose data is sent unchanged, or a value to encode as JSON.
func (c *Client) send(ctx context.Context, method, path string, query url.Values, in any) (*http.Response, error) {
	var body io.Reader
	contentType := ""
	switch v := in.(type) {
	case nil:
	case BodyFunc:
		contentType = "application/octet-stream"
	case io.Reader:
		body, contentType = v, "application/octet-stream"
	default:
		b, err := json.Marshal(v)
		if err != nil {
			return nil, &mail.Error{Kind: mail.Invalid, Err: err}
		}
		body, contentType = bytes.NewReader(b), "application/json"
	}
	if c.stale {
		if method != http.MethodGet {
			return nil, mail.Fail(mail.Invalid, "--stale applies only to reads; changes require a quorum")
		}
		query = maps.Clone(query)
		if query == nil {
			query = url.Values{}
		}
		query.Set(wire.StaleParam, "true")
	}
	target := c.base + wire.Prefix + path
	if len(query) > 0 {
		target += "?" + query.Encode()
	}
	sized, _ := in.(SizedReader)
	if sized.Size > 0 { // the file may grow, as a mailbox does
		body = io.LimitReader(body, sized.Size)
	}
	req, err := http.NewRequestWithContext(ctx, method, target, body)
	if err != nil {
		return nil, &mail.Error{Kind: mail.Invalid, Err: err}
	}
	if sized.Size > 0 {
		req.ContentLength = sized.Size
	}
	if contentType != "" {
		req.Header.Set("Content-Type", contentType)
	}
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	if c.account != "" {
		req.Header.Set(wire.ForHeader, string(c.account))
	}
	if open, ok := in.(BodyFunc); ok {
		if req.Body, err = open(); err != nil {
			return nil, err
		}
		req.GetBody = open
	}
	return c.doWithRetry(req)
}

// do sends a request once, and converts a failure status into an error.
func (c *Client) do(req *http.Request) (*http.Response, error) {
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.unreachableError(err)
	}
	if asOf, ok := wire.ParseAsOf(resp.Header.Get(wire.AsOfHeader)); ok && c.onAsOf != nil {
		c.onAsOf(asOf)
	}
	if c.warnings != nil {
		*c.warnings = append(*c.warnings, resp.Header.Values(wire.WarningHeader)...)
	}
	if resp.StatusCode >= 300 {
		defer resp.Body.Close()
		return nil, responseError(resp)
	}
	return resp, nil
}

func (c *Client) unreachableError(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err
	}
	return mail.Failf(mail.Unavailable, "cannot reach a node at %s: %w", c.serverName, err)
}

// responseError converts an error response to a *mail.Error.
func responseError(resp *http.Response) error {
	b, _ := io.ReadAll(io.LimitReader(resp.Body, maxProblemBytes))
	var p wire.Problem
	if json.Unmarshal(b, &p) != nil || p.Detail == "" {
		return mail.Failf(wire.KindOf(resp.StatusCode), "the server returned %s: %.200s", resp.Status, strings.TrimSpace(string(b)))
	}
	if p.Code == "" { // the source of a move must not take a running destination of any release for a proxy
		p.Code = mail.Code(p.Kind)
	}
	if p.Kind == "" {
		p.Kind = wire.KindOf(resp.StatusCode).String()
	}
	return problemError(&p)
}

// problemError converts a problem to a *mail.Error with its kind, code and field.
func problemError(p *wire.Problem) error {
	err := mail.Fail(mail.ParseKind(p.Kind), p.Detail).WithCode(p.Code)
	switch {
	case p.RetryAfter > 0:
		wait := time.Duration(min(p.RetryAfter, math.MaxInt32)) * time.Second
		err.Err = &wire.RateLimited{Text: p.Detail, RetryAfter: wait}
	case p.Tries != nil:
		err.Err = &wire.LoginError{Text: p.Detail, Tries: *p.Tries}
	case p.Field != "":
		reason, prefixed := strings.CutPrefix(p.Detail, p.Field+": ") //textmatch: layout; FieldError adds the prefix again
		err.Err = &mail.FieldError{Field: p.Field, Value: p.Value, Prefixed: prefixed, Err: errors.New(reason)}
	}
	return err
}

// call sends a request and decodes the response as one JSON value. An empty response yields the zero value.
func (c *Client) call[T any](ctx context.Context, method, path string, query url.Values, in any) (T, error) {
	var out T
	err := c.callInto(ctx, method, path, query, in, &out)
	return out, err
}

// get is call for a GET request.
func (c *Client) get[T any](ctx context.Context, path string, query url.Values) (T, error) {
	return c.call[T](ctx, http.MethodGet, path, query, nil)
}

// post is call for a POST request.
func (c *Client) post[T any](ctx context.Context, path string, query url.Values, in any) (T, error) {
	return c.call[T](ctx, http.MethodPost, path, query, in)
}

// exec is call for a request without a result.
func (c *Client) exec(ctx context.Context, method, path string, query url.Values, in any) error {
	return c.callInto(ctx, method, path, query, in, &wire.Empty{})
}

// callInto is the part of call that the compiler need not copy for each type. out is a pointer.
func (c *Client) callInto(ctx context.Context, method, path string, query url.Values, in, out any) error {
	resp, err := c.send(ctx, method, path, query, in)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNoContent {
		return nil
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes)).Decode(out); err != nil && !errors.Is(err, io.EOF) {
		return mail.Failf(mail.Unavailable, "the response from %s is truncated or is not JSON: %w", c.serverName, err)
	}
	return nil
}

// rows sends a request and yields the decoded JSON lines of the response. An error ends the sequence.
func (c *Client) rows[T any](ctx context.Context, method, path string, query url.Values, in any) iter.Seq2[T, error] {
	return decodeLines[T](c, c.streamLines(ctx, method, path, query, in))
}

// list is rows for a GET request.
func (c *Client) list[T any](ctx context.Context, path string, query url.Values) iter.Seq2[T, error] {
	return c.rows[T](ctx, http.MethodGet, path, query, nil)
}

// decodeLines decodes each line of seq as a T.
func decodeLines[T any](c *Client, seq iter.Seq2[[]byte, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for line, err := range seq {
			var v, zero T
			if err == nil {
				if derr := json.Unmarshal(line, &v); derr != nil {
					err = mail.Failf(mail.Other, "cannot decode the response from %s: %w; it may be running a different version", c.serverName, derr)
				}
			}
			if err != nil {
				yield(zero, err)
				return
			}
			if !yield(v, nil) {
				return
			}
		}
	}
}

// streamLines sends a request and yields the raw lines of the response. Each line is valid only until the next
// iteration. An error ends the sequence. Inlining would copy the iterator into each instance of rows.
//
//go:noinline
func (c *Client) streamLines(ctx context.Context, method, path string, query url.Values, in any) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		resp, err := c.send(ctx, method, path, query, in)
		if err != nil {
			yield(nil, err)
			return
		}
		defer resp.Body.Close()
		scanner := bufio.NewScanner(resp.Body)
		scanner.Buffer(make([]byte, 0, 64<<10), maxLineBytes)
		for scanner.Scan() {
			if scanner.Err() != nil && !json.Valid(scanner.Bytes()) { // the response ended within this line
				break
			}
			var end wire.StreamFailure
			if bytes.HasPrefix(scanner.Bytes(), []byte(`{"problem":`)) && json.Unmarshal(scanner.Bytes(), &end) == nil && end.Problem != nil {
				yield(nil, problemError(end.Problem))
				return
			}
			if !yield(scanner.Bytes(), nil) {
				return
			}
		}
		if err := scanner.Err(); err != nil {
			yield(nil, mail.Failf(mail.Unavailable, "the response from %s was interrupted: %w", c.serverName, err))
		}
	}
}

// callWithProgress sends a POST request whose response is JSON lines of wire.Progress. It passes each line to
// onProgress, and returns the last one. If onProgress is nil, the result has the first errors of all lines.
func (c *Client) callWithProgress(ctx context.Context, path string, query url.Values, in any, onProgress func(wire.Progress)) (wire.Progress, error) {
	var last wire.Progress
	for p, err := range c.rows[wire.Progress](ctx, http.MethodPost, path, query, in) {
		if err != nil {
			return last, err
		}
		if onProgress != nil {
			onProgress(p)
		} else {
			p.Errors = append(last.Errors, p.Errors...)
			p.Errors = p.Errors[:min(len(p.Errors), wire.MaxProgressErrors)]
		}
		last = p
		if _, isUpload := in.(io.Reader); isUpload && p.Final { // stop sending a file that was refused
			break
		}
	}
	if !last.Final {
		return last, mail.Failf(mail.Unavailable, "the response from %s was interrupted after %d of %d items; the rest may not have been processed", c.serverName, last.Done, last.Seen)
	}
	return last, nil
}
