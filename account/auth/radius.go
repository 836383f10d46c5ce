package auth

import (
	"context"
	"crypto/hmac"
	"crypto/md5"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// radiusClient verifies passwords with the provider's RADIUS servers, using PAP (RFC 2865).
type radiusClient struct {
	host        host.Host
	log         *slog.Logger
	hostname    string
	randomBytes func(n int) []byte
	slots       chan struct{} // holds a token for each request in progress

	mu       sync.Mutex // guards the fields below
	failedAt map[string]time.Time
	charset  charset
}

// charset is the encoding in which RADIUS last accepted a non-ASCII password.
type charset uint8

const (
	charsetUnknown charset = iota
	charsetUTF8
	charsetWindows1252
)

func detectCharset(password string) charset {
	if utf8.ValidString(password) {
		return charsetUTF8
	}
	return charsetWindows1252
}

const (
	radiusTries           = 2
	maxRadiusRequests     = 64
	radiusDeadTime        = time.Minute
	maxPAPBytes           = 128 // maximum password length
	radiusUnavailableText = "RADIUS authentication is unavailable"
)

func (r *radiusClient) init(deps Deps, randomBytes func(int) []byte) {
	r.randomBytes = randomBytes
	r.host, r.log, r.hostname = deps.Host, deps.Log, deps.Hostname
	r.slots, r.failedAt = make(chan struct{}, maxRadiusRequests), map[string]time.Time{}
}

// verify reports whether RADIUS accepts a password. It tries a non-ASCII password in at most two encodings, because
// many servers lock the subscriber out after a few failures. The most recently accepted encoding is tried first.
func (r *radiusClient) verify(ctx context.Context, cfg *RadiusConfig, login mail.Login, password string) (bool, error) {
	encodings := passwordEncodings(password)
	if len(encodings) == 1 {
		return r.query(ctx, cfg, login, password)
	}
	r.mu.Lock()
	switch {
	case len(encodings) > 2 && r.charset == charsetWindows1252: // received in decomposed form, which few servers store
		encodings = []string{encodings[2], encodings[0]}
	case len(encodings) > 2:
		encodings = []string{encodings[1], encodings[0]}
	case r.charset != charsetUnknown && detectCharset(encodings[0]) != r.charset:
		slices.Reverse(encodings)
	}
	r.mu.Unlock()
	return matchAny(encodings, func(p string) (bool, error) {
		accepted, err := r.query(ctx, cfg, login, p)
		if accepted {
			r.mu.Lock()
			r.charset = detectCharset(p)
			r.mu.Unlock()
		}
		return accepted, err
	})
}

// query returns the answer of the first server that responds. An error means that the servers are unreachable or
// misconfigured, and says nothing about the password.
func (r *radiusClient) query(ctx context.Context, cfg *RadiusConfig, login mail.Login, password string) (bool, error) {
	if len(password) > maxPAPBytes {
		return false, nil
	}
	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	case <-ctx.Done():
		return false, unavailable(ctx.Err())
	}
	var errs []error
	for _, s := range r.sortServers(cfg.Servers) {
		accepted, err := r.queryServer(ctx, cfg, s, string(login)+cfg.Realm, password)
		r.updateHealth(s.Address, err == nil)
		if err == nil {
			return accepted, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", s.Address, err))
	}
	err := errors.Join(errs...)
	r.log.Warn(radiusUnavailableText, "account", string(login), "error", err)
	return false, unavailable(fmt.Errorf("%s: %w", radiusUnavailableText, err))
}

// sortServers returns a copy of servers with the recently unresponsive ones last.
func (r *radiusClient) sortServers(servers []RadiusServer) []RadiusServer {
	r.mu.Lock()
	defer r.mu.Unlock()
	rank := func(s RadiusServer) int {
		if at, ok := r.failedAt[s.Address]; ok && time.Since(at) < radiusDeadTime {
			return 1
		}
		return 0
	}
	servers = slices.Clone(servers)
	slices.SortStableFunc(servers, func(a, b RadiusServer) int { return rank(a) - rank(b) })
	return servers
}

func (r *radiusClient) updateHealth(address string, answered bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if answered {
		delete(r.failedAt, address)
	} else if r.failedAt[address] = time.Now(); len(r.failedAt) > maxRadiusServers {
		clear(r.failedAt) // drop servers from earlier configurations
	}
}

func (r *radiusClient) queryServer(ctx context.Context, cfg *RadiusConfig, s RadiusServer, name, password string) (bool, error) {
	request, err := r.buildRequest([]byte(s.Secret), name, password)
	if err != nil {
		return false, err
	}
	conn, err := r.host.Net.Dial(ctx, "udp", netip.Addr{}, s.Address)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	for range radiusTries {
		// Retransmit the identical packet, so that a slow server can answer from its duplicate cache.
		if _, err = conn.Write(request); err != nil {
			continue
		}
		conn.SetReadDeadline(time.Now().Add(cfg.Timeout))
		stop := context.AfterFunc(ctx, func() { conn.SetReadDeadline(time.Now()) })
		var accepted bool
		accepted, err = readResponse(conn, []byte(s.Secret), request, cfg.RequireAuthenticator)
		stop()
		if err == nil || ctx.Err() != nil {
			return accepted, errors.Join(err, ctx.Err())
		}
	}
	return false, err
}

// buildRequest returns an Access-Request with a Message-Authenticator (RFC 3579 section 3.2). That attribute comes
// first, so that it can be filled in at a fixed offset after encoding.
func (r *radiusClient) buildRequest(secret []byte, name, password string) ([]byte, error) {
	random := r.randomBytes(17)
	p := radius.Packet{Code: radius.CodeAccessRequest, Identifier: random[0], Authenticator: [16]byte(random[1:]), Secret: secret}
	p.Add(messageAuthenticator, make([]byte, md5.Size))
	err := errors.Join(rfc2865.UserName_SetString(&p, name), rfc2865.UserPassword_SetString(&p, password),
		rfc2865.NASIdentifier_SetString(&p, r.hostname), rfc2865.ServiceType_Set(&p, rfc2865.ServiceType_Value_AuthenticateOnly))
	if err != nil {
		return nil, err
	}
	b, err := p.MarshalBinary()
	if err == nil {
		copy(b[radiusHeaderBytes+2:], signPacket(b, secret))
	}
	return b, err
}

const (
	messageAuthenticator = 80
	radiusHeaderBytes    = 20
)

func signPacket(packet, secret []byte) []byte {
	m := hmac.New(md5.New, secret)
	m.Write(packet)
	return m.Sum(nil)
}

// readResponse waits for the response to request, skipping invalid and unrelated packets.
func readResponse(conn net.Conn, secret, request []byte, strict bool) (accepted bool, err error) {
	var lastErr error
	buf := make([]byte, radius.MaxPacketLength)
	for {
		n, err := conn.Read(buf)
		if err != nil {
			return false, errors.Join(lastErr, err)
		}
		b := buf[:n]
		if n < radiusHeaderBytes || int(binary.BigEndian.Uint16(b[2:4])) != n || b[1] != request[1] || !radius.IsAuthenticResponse(b, request, secret) {
			lastErr = errors.New("invalid response authenticator; check that the shared secret matches")
			continue
		}
		if err := checkMessageAuthenticator(b, secret, request, strict); err != nil {
			lastErr = err
			continue
		}
		switch code := radius.Code(b[0]); code {
		case radius.CodeAccessAccept:
			return true, nil
		case radius.CodeAccessReject:
			return false, nil
		case radius.CodeAccessChallenge:
			return false, errors.New("Access-Challenge is not supported")
		default:
			lastErr = fmt.Errorf("unexpected response %s", code)
		}
	}
}

// checkMessageAuthenticator verifies the Message-Authenticator of a response. If strict is set, the attribute is
// required.
func checkMessageAuthenticator(response, secret, request []byte, strict bool) error {
	b := slices.Clone(response)
	copy(b[4:radiusHeaderBytes], request[4:radiusHeaderBytes])
	for offset := radiusHeaderBytes; offset+2 <= len(b) && b[offset+1] >= 2 && offset+int(b[offset+1]) <= len(b); offset += int(b[offset+1]) {
		if b[offset] != messageAuthenticator || b[offset+1] != 2+md5.Size {
			continue
		}
		mac := slices.Clone(b[offset+2 : offset+2+md5.Size])
		clear(b[offset+2 : offset+2+md5.Size])
		if !hmac.Equal(mac, signPacket(b, secret)) {
			return errors.New("invalid Message-Authenticator in response")
		}
		return nil
	}
	if strict {
		return errors.New("the response has no Message-Authenticator; upgrade the RADIUS server, or set auth.radius.require_message_authenticator to false")
	}
	return nil
}
