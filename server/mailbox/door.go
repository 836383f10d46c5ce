package mailbox

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"bsmtpd/host"
)

// stopWait is how long a node that stops lets a client hear the end of what it has begun.
const stopWait = 3 * time.Second

// Door is the addresses of one protocol.
type Door struct {
	desk          *Desk
	name          string // the key of its settings
	plain, secure []string
	usual         string // nobody has asked for this address: it may be taken
	ports         []port
}

type port struct {
	net.Listener
	secure bool // TLS begins with the connection
}

// POP3 is the door of that protocol.
func (d *Desk) POP3() *Door { return d.doors[0] }

// IMAP is the door of that protocol.
func (d *Desk) IMAP() *Door { return d.doors[1] }

// Listen removes leftovers, reads the certificate and opens every address.
func (d *Desk) Listen() (err error) {
	set := d.set.Load()
	if d.certs, err = host.LoadCerts(d.deps.Host.FS, d.deps.Log, set.TLSCert, set.TLSKey); err != nil {
		return fmt.Errorf("mailbox.%w", err)
	}
	err = d.dropTemps()
	for _, door := range d.doors {
		err = errors.Join(err, door.listen("listen", door.plain, false), door.listen("listen_tls", door.secure, true))
	}
	if err != nil {
		d.Close()
	}
	return err
}

func (d *Door) listen(key string, addresses []string, secure bool) error {
	key = "mailbox." + d.name + "." + key
	for _, a := range addresses {
		if secure && d.desk.certs == nil {
			return fmt.Errorf("%s: no certificate for %s; set tls_cert and tls_key under mailbox or smtpd", key, a)
		}
		l, err := d.desk.deps.Host.Net.Listen("tcp", a)
		switch {
		case err == nil:
			d.ports = append(d.ports, port{l, secure})
		case !secure && slices.Equal(addresses, []string{d.usual}):
			d.desk.deps.Log.Warn("cannot listen on the default address, so customers cannot fetch mail there; set "+key+" to another address, or leave it empty", "address", a, "error", err)
		default:
			return fmt.Errorf("%s: cannot listen on %s: %w; %s", key, a, err, host.ListenHint(err))
		}
	}
	return nil
}

// Close gives up the addresses of a desk whose doors never ran.
func (d *Desk) Close() error {
	for _, door := range d.doors {
		door.close()
	}
	return nil
}

func (d *Door) close() {
	for _, p := range d.ports {
		p.Close()
	}
}

// Addrs is where the door is open, with TLS first or without.
func (d *Door) Addrs(secure bool) (all []net.Addr) {
	for _, p := range d.ports {
		if p.secure == secure {
			all = append(all, p.Addr())
		}
	}
	return all
}

// HasTLS reports whether there is a certificate.
func (d *Desk) HasTLS() bool { return d.certs != nil }

// Certificate is what an operator has to do about it; empty: nothing.
func (d *Desk) Certificate() string { return d.certs.Warning() }

// Protocol is what is spoken at a door.
type Protocol interface {
	// Serve has a connection until it returns. When ctx ends a read that waits fails, and after a moment all do.
	// The cause of ctx is a mail.Denied error if the client's credential was revoked.
	Serve(ctx context.Context, c *Conn)
	// Busy is the line, with its end, for a client for whom there is no place.
	Busy() string
}

// Run serves until ctx ends, and returns when all connections have.
func (d *Door) Run(ctx context.Context, p Protocol) error {
	var running sync.WaitGroup
	for _, port := range d.ports {
		running.Go(func() { d.accept(ctx, port, p, &running) })
	}
	<-ctx.Done()
	d.close()
	running.Wait()
	return nil
}

// accept takes connections and never waits for one.
func (d *Door) accept(ctx context.Context, at port, p Protocol, running *sync.WaitGroup) {
	for pause := time.Duration(0); ; {
		nc, err := at.Accept()
		if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			if err == nil {
				nc.Close()
			}
			return
		}
		if err != nil {
			pause = min(max(2*pause, 5*time.Millisecond), time.Second)
			d.desk.deps.Log.Error("cannot accept connection; will retry", "address", at.Addr().String(), "error", err)
			host.Sleep(ctx, pause)
			continue
		}
		pause = 0
		if place := d.desk.places.Acquire(nc.RemoteAddr(), func() { nc.Close() }); place != nil {
			running.Go(func() { d.serve(ctx, &Conn{Conn: nc, TLSFirst: at.secure, door: d, place: place}, p) })
			continue
		}
		d.desk.m.refused.WithLabelValues("connections").Inc()
		if !at.secure { // a new connection has room for a line
			nc.SetWriteDeadline(time.Now().Add(10 * time.Millisecond))
			nc.Write([]byte(p.Busy()))
		}
		nc.Close()
	}
}

func (d *Door) serve(ctx context.Context, c *Conn, p Protocol) {
	nc, open := c.Conn, d.desk.m.connections.WithLabelValues(d.name)
	open.Inc()
	defer func() {
		if r := recover(); r != nil {
			d.desk.m.panics.Inc()
			d.desk.deps.Log.Error("panic in mailbox connection; please report this bug", "protocol", d.name, "panic", r, "stack", string(debug.Stack()))
		}
		c.leave()
		nc.Close()
		open.Dec()
	}()
	ctx, c.cancel = context.WithCancelCause(ctx)
	defer c.cancel(nil)
	over := make(chan struct{})
	defer close(over)
	defer context.AfterFunc(ctx, func() {
		nc.SetReadDeadline(time.Now())
		select {
		case <-over:
		case <-time.After(stopWait):
			nc.Close()
		}
	})()
	if err := c.begin(); err != nil {
		d.desk.deps.Log.Warn("load balancer connection rejected", "address", nc.RemoteAddr().String(), "error", err)
		return
	}
	p.Serve(ctx, c)
}
