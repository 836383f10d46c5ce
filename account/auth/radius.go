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
	host     host.Host
	log      *slog.Logger
	hostname string
	draw     func(n int) []byte
	turns    chan struct{} // holds a token for each question under way

	mu      sync.Mutex // guards the rest
	silent  map[string]time.Time
	letters letters
}

// letters are those in which a password with accents was right last.
type letters uint8

const (
	unheard letters = iota
	inUTF8
	ofWindows
)

func lettersOf(password string) letters {
	if utf8.ValidString(password) {
		return inUTF8
	}
	return ofWindows
}

const (
	radiusTries  = 2
	radiusTurns  = 64
	silentFor    = time.Minute
	maxPAP       = 128 // bytes of a password
	radiusNotice = "RADIUS authentication is unavailable"
)

func (r *radiusClient) init(d Deps, draw func(int) []byte) {
	r.draw = draw
	r.host, r.log, r.hostname = d.Host, d.Log, d.Hostname
	r.turns, r.silent = make(chan struct{}, radiusTurns), map[string]time.Time{}
}

// knows asks whether a password is right. One with accents is asked for in two spellings at most, for many
// servers close a line after a few wrong passwords: first in the letters that were right last.
func (r *radiusClient) knows(ctx context.Context, set *Radius, login mail.Login, password string) (bool, error) {
	all := spellings(password)
	if len(all) == 1 {
		return r.ask(ctx, set, login, password)
	}
	r.mu.Lock()
	switch {
	case len(all) > 2 && r.letters == ofWindows: // ü came as two letters, which hardly any server has
		all = []string{all[2], all[0]}
	case len(all) > 2:
		all = []string{all[1], all[0]}
	case r.letters != unheard && lettersOf(all[0]) != r.letters:
		slices.Reverse(all)
	}
	r.mu.Unlock()
	return anyOf(all, func(p string) (bool, error) {
		yes, err := r.ask(ctx, set, login, p)
		if yes {
			r.mu.Lock()
			r.letters = lettersOf(p)
			r.mu.Unlock()
		}
		return yes, err
	})
}

// ask gives the word of the first server that answers. An error says that none has, or that the
// servers are not as they are set up: nothing is known of the password then.
func (r *radiusClient) ask(ctx context.Context, set *Radius, login mail.Login, password string) (bool, error) {
	if len(password) > maxPAP {
		return false, nil
	}
	select {
	case r.turns <- struct{}{}:
		defer func() { <-r.turns }()
	case <-ctx.Done():
		return false, unavailable(ctx.Err())
	}
	var errs []error
	for _, s := range r.inOrder(set.Servers) {
		yes, err := r.askOne(ctx, set, s, string(login)+set.Realm, password)
		r.heard(s.Address, err == nil)
		if err == nil {
			return yes, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", s.Address, err))
	}
	err := errors.Join(errs...)
	r.log.Warn(radiusNotice, "account", string(login), "error", err)
	return false, unavailable(fmt.Errorf("%s: %w", radiusNotice, err))
}

// inOrder puts servers last that were silent a moment ago.
func (r *radiusClient) inOrder(all []RadiusServer) []RadiusServer {
	r.mu.Lock()
	defer r.mu.Unlock()
	silent := func(s RadiusServer) int {
		if at, ok := r.silent[s.Address]; ok && time.Since(at) < silentFor {
			return 1
		}
		return 0
	}
	all = slices.Clone(all)
	slices.SortStableFunc(all, func(a, b RadiusServer) int { return silent(a) - silent(b) })
	return all
}

func (r *radiusClient) heard(address string, answered bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if answered {
		delete(r.silent, address)
	} else if r.silent[address] = time.Now(); len(r.silent) > maxRadiusServers {
		clear(r.silent) // of settings before
	}
}

func (r *radiusClient) askOne(ctx context.Context, set *Radius, s RadiusServer, name, password string) (bool, error) {
	request, err := r.request([]byte(s.Secret), name, password)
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
		conn.SetReadDeadline(time.Now().Add(set.Timeout))
		stop := context.AfterFunc(ctx, func() { conn.SetReadDeadline(time.Now()) })
		var yes bool
		yes, err = hear(conn, []byte(s.Secret), request, set.Authenticator)
		stop()
		if err == nil || ctx.Err() != nil {
			return yes, errors.Join(err, ctx.Err())
		}
	}
	return false, err
}

// request is an Access-Request with a Message-Authenticator (RFC 3579 section 3.2), which stands
// first, for it is filled in when the packet is complete.
func (r *radiusClient) request(secret []byte, name, password string) ([]byte, error) {
	chance := r.draw(17)
	p := radius.Packet{Code: radius.CodeAccessRequest, Identifier: chance[0], Authenticator: [16]byte(chance[1:]), Secret: secret}
	p.Add(messageAuthenticator, make([]byte, md5.Size))
	err := errors.Join(rfc2865.UserName_SetString(&p, name), rfc2865.UserPassword_SetString(&p, password),
		rfc2865.NASIdentifier_SetString(&p, r.hostname), rfc2865.ServiceType_Set(&p, rfc2865.ServiceType_Value_AuthenticateOnly))
	if err != nil {
		return nil, err
	}
	b, err := p.MarshalBinary()
	if err == nil {
		copy(b[headerBytes+2:], signed(b, secret))
	}
	return b, err
}

const (
	messageAuthenticator = 80
	headerBytes          = 20
)

func signed(packet, secret []byte) []byte {
	m := hmac.New(md5.New, secret)
	m.Write(packet)
	return m.Sum(nil)
}

// hear waits for the answer to a request, and passes over what is none.
func hear(conn net.Conn, secret, request []byte, strict bool) (yes bool, err error) {
	var odd error
	buf := make([]byte, radius.MaxPacketLength)
	for {
		n, err := conn.Read(buf)
		if err != nil {
			return false, errors.Join(odd, err)
		}
		b := buf[:n]
		if n < headerBytes || int(binary.BigEndian.Uint16(b[2:4])) != n || b[1] != request[1] || !radius.IsAuthenticResponse(b, request, secret) {
			odd = errors.New("invalid response authenticator; check that the shared secret matches")
			continue
		}
		if err := authentic(b, secret, request, strict); err != nil {
			odd = err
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
			odd = fmt.Errorf("unexpected response %s", code)
		}
	}
}

// authentic checks an answer's Message-Authenticator. strict: there must be one.
func authentic(answer, secret, request []byte, strict bool) error {
	b := slices.Clone(answer)
	copy(b[4:headerBytes], request[4:headerBytes])
	for at := headerBytes; at+2 <= len(b) && b[at+1] >= 2 && at+int(b[at+1]) <= len(b); at += int(b[at+1]) {
		if b[at] != messageAuthenticator || b[at+1] != 2+md5.Size {
			continue
		}
		said := slices.Clone(b[at+2 : at+2+md5.Size])
		clear(b[at+2 : at+2+md5.Size])
		if !hmac.Equal(said, signed(b, secret)) {
			return errors.New("invalid Message-Authenticator in response")
		}
		return nil
	}
	if strict {
		return errors.New("the response has no Message-Authenticator; upgrade the RADIUS server, or set signin.radius.authenticator to false")
	}
	return nil
}
