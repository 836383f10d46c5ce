// Package coa sends RADIUS Change-of-Authorization (CoA) and Disconnect requests (RFC 5176) to an access server,
// represented by [Server].
package coa

import (
	"context"
	"crypto/hmac"
	"crypto/md5"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"
	"layeh.com/radius/rfc2869"
	"layeh.com/radius/rfc3162"
	"layeh.com/radius/rfc3576"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Retransmission settings. A request is resent unchanged, so that the server can detect duplicates (RFC 5176
// section 2.3).
const (
	maxAttempts     = 3
	responseTimeout = 2 * time.Second
)

// ErrNoSession is returned if the access server reports that the session does not exist.
var ErrNoSession = errors.New("session not found on the NAS")

// Server is an access server (NAS) that accepts CoA and Disconnect requests.
type Server struct {
	Net     host.Net
	Address netip.AddrPort
	Secret  string
}

// SetFilter applies the named filter to a session. The filter must be defined on the access server.
func (s Server) SetFilter(ctx context.Context, login mail.Login, session *directory.Session, name string) error {
	p, err := s.newRequest(radius.CodeCoARequest, login, session)
	if err = errors.Join(err, rfc2865.FilterID_SetString(p, name)); err != nil {
		return err
	}
	return s.exchange(ctx, p, radius.CodeCoAACK)
}

// Disconnect ends a session.
func (s Server) Disconnect(ctx context.Context, login mail.Login, session *directory.Session) error {
	p, err := s.newRequest(radius.CodeDisconnectRequest, login, session)
	if err != nil {
		return err
	}
	return s.exchange(ctx, p, radius.CodeDisconnectACK)
}

// newRequest returns a request that identifies a session by its accounting attributes. All identifying attributes
// must match (RFC 5176 section 3), and login may have had its realm removed, so User-Name is sent only if there is
// no IPv4 address. The session ID alone is not enough, because after a power failure the access server may reuse it
// for another customer.
func (s Server) newRequest(code radius.Code, login mail.Login, session *directory.Session) (*radius.Packet, error) {
	p := &radius.Packet{Code: code, Secret: []byte(s.Secret)}
	p.Add(rfc2869.MessageAuthenticator_Type, make([]byte, md5.Size))
	err := errors.Join(rfc2866.AcctSessionID_SetString(p, session.ID), rfc2869.EventTimestamp_Set(p, time.Now()))
	if session.Address.Is4() {
		err = errors.Join(err, rfc2865.FramedIPAddress_Set(p, session.Address.AsSlice()))
	} else {
		err = errors.Join(err, rfc2865.UserName_SetString(p, string(login)))
	}
	switch nas, _ := netip.ParseAddr(session.NAS); {
	case nas.Is4():
		return p, errors.Join(err, rfc2865.NASIPAddress_Set(p, nas.AsSlice()))
	case nas.Is6():
		return p, errors.Join(err, rfc3162.NASIPv6Address_Set(p, nas.AsSlice()))
	}
	return p, errors.Join(err, rfc2865.NASIdentifier_SetString(p, session.NAS))
}

// sign signs and encodes a request. The Message-Authenticator is computed with both itself and the Request
// Authenticator set to zero (RFC 5176 section 3.4).
func sign(p *radius.Packet) ([]byte, error) {
	b, err := p.MarshalBinary()
	if err != nil {
		return nil, err
	}
	mac := hmac.New(md5.New, p.Secret)
	mac.Write(b)
	p.Set(rfc2869.MessageAuthenticator_Type, mac.Sum(nil))
	return p.Encode()
}

func (s Server) exchange(ctx context.Context, p *radius.Packet, ackCode radius.Code) error {
	// Each request has its own socket, so the identifier needs to differ only if the kernel reuses a source port.
	p.Identifier = byte(time.Now().UnixMicro())
	request, err := sign(p)
	if err != nil {
		return err
	}
	conn, err := s.Net.Dial(ctx, "udp", netip.Addr{}, s.Address.String())
	if err != nil {
		return host.SimplifyError(err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	buf := make([]byte, radius.MaxPacketLength)
	for range maxAttempts {
		conn.SetDeadline(time.Now().Add(responseTimeout))
		_, err := conn.Write(request)
		for err == nil {
			var n int
			if n, err = conn.Read(buf); err == nil && radius.IsAuthenticResponse(buf[:n], request, p.Secret) {
				return checkResponse(buf[:n], p.Secret, ackCode)
			}
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return fmt.Errorf("%s: %w", s.Address, host.SimplifyError(err))
		}
	}
	return fmt.Errorf("no response from %s after %d requests; check that it accepts requests from this node and that the shared secret matches", s.Address, maxAttempts)
}

func checkResponse(response, secret []byte, ackCode radius.Code) error {
	p, err := radius.Parse(response, secret)
	if err != nil || p.Code == ackCode {
		return err
	}
	switch cause, err := rfc3576.ErrorCause_Lookup(p); {
	case err != nil:
		return fmt.Errorf("the NAS returned %s without an Error-Cause", p.Code)
	case cause == rfc3576.ErrorCause_Value_SessionContextNotFound:
		return ErrNoSession
	default:
		return fmt.Errorf("the NAS returned %s: %s (%d)", p.Code, cause, uint32(cause))
	}
}
