package main

import (
	"context"
	"time"
)

// loginReporter reports the default customer's logins and logouts to a server.
type loginReporter interface {
	login(ctx context.Context) (sent time.Time, err error)
	logout(ctx context.Context) error
	close()
}

// newLoginReporter returns a reporter that uses RADIUS accounting for bsmtpd, and ETRN for other servers.
func newLoginReporter(srv server) (loginReporter, error) {
	s, ok := srv.(*bsmtpd)
	if !ok {
		return etrnReporter{srv.addr()}, nil
	}
	a, err := newAccessServer(s.radius)
	if err != nil {
		return nil, err
	}
	a.omitAddress = true
	return radiusReporter{a}, nil
}

type radiusReporter struct{ nas *accessServer }

func (r radiusReporter) login(ctx context.Context) (time.Time, error) {
	return r.nas.login(ctx, customer)
}
func (r radiusReporter) logout(ctx context.Context) error { return r.nas.logout(ctx, customer) }
func (r radiusReporter) close()                           { r.nas.conn.Close() }

type etrnReporter struct{ addr string }

func (r etrnReporter) login(ctx context.Context) (time.Time, error) {
	c, err := dialSMTP(ctx, r.addr)
	if err != nil {
		return time.Time{}, err
	}
	defer c.Close()
	sent := time.Now()
	return sent, exchange(c, c.r, "ETRN "+customerDomain+"\r\n", "250")
}

func (etrnReporter) logout(context.Context) error { return nil }
func (etrnReporter) close()                       {}
