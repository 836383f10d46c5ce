package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"
)

// accessServer simulates a network access server that reports logins by RADIUS accounting, one at a time.
type accessServer struct {
	conn     net.Conn
	id       byte
	response [radius.MaxPacketLength]byte

	omitAddress bool // send no Framed-IP-Address
	logouts     int  // part of Acct-Session-Id, so that a login after a logout starts a new session
}

func newAccessServer(addr string) (*accessServer, error) {
	c, err := net.Dial("udp", addr)
	return &accessServer{conn: c}, err
}

const (
	radiusSecret        = "testing123"
	radiusRetryInterval = time.Second // time until an unanswered request is retransmitted
	maxRADIUSAttempts   = 10
)

// login sends an accounting Start request and waits for the response. It returns the time of the first
// transmission.
func (a *accessServer) login(ctx context.Context, name string) (sent time.Time, err error) {
	return a.request(ctx, rfc2866.AcctStatusType_Value_Start, name)
}

// logout sends an accounting Stop request for the latest login, and waits for the response.
func (a *accessServer) logout(ctx context.Context, name string) error {
	_, err := a.request(ctx, rfc2866.AcctStatusType_Value_Stop, name)
	a.logouts++
	return err
}

func (a *accessServer) request(ctx context.Context, status rfc2866.AcctStatusType, name string) (sent time.Time, err error) {
	session := "bench-" + name
	if a.logouts > 0 {
		session += "-" + strconv.Itoa(a.logouts)
	}
	p := radius.New(radius.CodeAccountingRequest, []byte(radiusSecret))
	a.id++
	p.Identifier = a.id
	for _, err := range []error{
		rfc2866.AcctStatusType_Set(p, status),
		rfc2865.UserName_SetString(p, name),
		rfc2866.AcctSessionID_SetString(p, session),
		rfc2865.FramedIPAddress_Set(p, net.IPv4(127, 0, 0, 1)),
		rfc2865.NASIdentifier_SetString(p, "nas1"),
	} {
		if err != nil {
			return sent, err
		}
	}
	if a.omitAddress {
		rfc2865.FramedIPAddress_Del(p)
	}
	b, err := p.Encode()
	if err != nil {
		return sent, err
	}
	sent = time.Now()
	response := a.response[:]
	for range maxRADIUSAttempts {
		if _, err := a.conn.Write(b); err != nil {
			return sent, err
		}
		a.conn.SetReadDeadline(time.Now().Add(radiusRetryInterval))
		for {
			n, err := a.conn.Read(response)
			if err != nil {
				break
			}
			if n > 1 && radius.Code(response[0]) == radius.CodeAccountingResponse && response[1] == a.id {
				return sent, nil
			}
		}
		if ctx.Err() != nil {
			break
		}
	}
	return sent, errors.Join(fmt.Errorf("no RADIUS response for login %s", name), ctx.Err())
}
