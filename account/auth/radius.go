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

// radiusClient asks the provider's RADIUS servers whether a password is right (RFC 2865, PAP).
type radiusClient struct {
	host        host.Host
	log         *slog.Logger
	hostname    string
	randomBytes func(n int) []byte
	slots       chan struct{} // holds a token for each question under way

	mu       sync.Mutex // guards the rest
	failedAt map[string]time.Time
	charset  charset
}

// charset are those in which a password with accents was right last.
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
	maxPAPBytes           = 128 // bytes of a password
	radiusUnavailableText = "RADIUS authentication is unavailable"
)

func (r *radiusClient) init(deps Deps, randomBytes func(int) []byte) {
	r.randomBytes = randomBytes
	r.host, r.log, r.hostname = deps.Host, deps.Log, deps.Hostname
	r.slots, r.failedAt = make(chan struct{}, maxRadiusRequests), map[string]time.Time{}
}

// verify asks whether a password is right. One with accents is asked for in two spellings at most, for many
// servers close a line after a few wrong passwords: first in the letters that were right last.
func (r *radiusClient) verify(ctx context.Context, cfg *RadiusConfig, login mail.Login, password string) (bool, error) {
	encodings := passwordEncodings(password)
	if len(encodings) == 1 {
		return r.query(ctx, cfg, login, password)
	}
	r.mu.Lock()
	switch {
	case len(encodings) > 2 && r.charset == charsetWindows1252: // ü came as two letters, which hardly any server has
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

// query gives the word of the first server that answers. An error says that none has, or that the
// servers are not as they are set up: nothing is known of the password then.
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

// sortServers puts servers last that were silent a moment ago.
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
		clear(r.failedAt) // of settings before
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
		// The same packet each time: a server that was only slow answers from its memory.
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

// buildRequest is an Access-Request with a Message-Authenticator (RFC 3579 section 3.2), which stands
// first, for it is filled in when the packet is complete.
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

// readResponse waits for the answer to a request, and passes over what is none.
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

// checkMessageAuthenticator checks an answer's Message-Authenticator. strict: there must be one.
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
		return errors.New("the response has no Message-Authenticator; upgrade the RADIUS server, or set signin.radius.authenticator to false")
	}
	return nil
}
