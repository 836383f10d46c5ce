package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"
)

// pushServer is a server that delivers a customer's mail when they log in.
type pushServer interface {
	name() string
	group() *processGroup
	stop()
	// startWithMail starts the server, and returns when it has deferred the mail of all customers.
	startWithMail(ctx context.Context, l pushLoad) error
	// dialLogins opens a connection on which login reports that a customer is online.
	dialLogins(ctx context.Context) (conn io.Closer, login func(customer int) error, err error)
	// isIdleWith reports whether no delivery is in progress, and exactly that many messages are queued.
	isIdleWith(ctx context.Context, messages int) (bool, error)
	counters(ctx context.Context) (pushCounts, error)
}

// pushCounts holds the counters of a pushServer. Only their differences are meaningful.
type pushCounts struct {
	failedLogins  int       // failed attempts that a login triggered
	failedRetries int       // other failed attempts
	work          []float64 // by index in pushCounters; only for bsmtpd
}

// pushCounters lists the counts of bsmtpd's work. Each is a metric or a line of /proc/PID/io.
var pushCounters = []struct{ name, metric, io string }{
	{name: "replicated commands", metric: "raft_entry_commands_sum"},
	{name: "log fsyncs", metric: "raft_fsync_entries_count"},
	{name: "allocations", metric: "go_memstats_mallocs_total"},
	{name: "bytes allocated", metric: "go_memstats_alloc_bytes_total"},
	{name: "read system calls", io: "syscr"},
	{name: "write system calls", io: "syscw"},
	{name: "bytes written to files and TCP", io: "wchar"},
	{name: "bytes written to disk", io: "write_bytes"},
}

// pushServers returns the servers to compare, in the order in which they run.
func (b *bench) pushServers() []pushServer {
	var servers []pushServer
	if b.postfixSkipReason == "" {
		servers = append(servers, &pushPostfix{newPostfix(b)})
	}
	return append(servers, &pushBsmtpd{newBsmtpd(b)}, &pushFloor{b: b, procs: &processGroup{}})
}

// pushBsmtpd is a bsmtpd that receives logins by RADIUS accounting.
type pushBsmtpd struct{ *bsmtpd }

func (s *pushBsmtpd) startWithMail(ctx context.Context, l pushLoad) error {
	// The customers are in different networks, so the default limit can stay.
	if err := s.start(ctx, serverConfig{settings: map[string]any{"delivery.sessions_per_network": 20}}); err != nil {
		return err
	}
	populated := populatedServer{s.bsmtpd, l.Customers}
	if err := populated.importAccounts(ctx, l.route); err != nil {
		return err
	}
	if err := l.send(ctx, s.smtp); err != nil {
		return err
	}
	return populated.waitAllFailing(ctx)
}

func (s *pushBsmtpd) dialLogins(ctx context.Context) (io.Closer, func(int) error, error) {
	return dialRADIUSLogins(ctx, s.radius)
}

// dialRADIUSLogins implements pushServer.dialLogins for the RADIUS server at addr.
func dialRADIUSLogins(ctx context.Context, addr string) (io.Closer, func(int) error, error) {
	a, err := newAccessServer(addr)
	if err != nil {
		return nil, nil, err
	}
	a.omitAddress = true
	return a.conn, func(i int) error {
		_, err := a.login(ctx, accountLogin(i))
		return err
	}, nil
}

func (s *pushBsmtpd) isIdleWith(ctx context.Context, messages int) (bool, error) {
	status, err := s.api.Status(ctx)
	return status.Active == 0 && status.Messages == int64(messages), err
}

func (s *pushBsmtpd) counters(ctx context.Context) (pushCounts, error) {
	metrics, errMetrics := s.metrics(ctx)
	procIO, errIO := os.ReadFile(fmt.Sprintf("/proc/%d/io", s.pid()))
	if err := errors.Join(errMetrics, errIO); err != nil {
		return pushCounts{}, err
	}
	var counts pushCounts
	for series, value := range metrics {
		switch {
		case series == `delivery_sessions_total{cause="login",outcome="failed"}`:
			counts.failedLogins = int(value)
		case strings.HasPrefix(series, "delivery_sessions_total{") && strings.Contains(series, `outcome="failed"`):
			counts.failedRetries += int(value)
		}
	}
	for _, c := range pushCounters {
		value, ok := metrics[c.metric]
		if c.io != "" {
			n, err := parseIOCounter(string(procIO), c.io)
			if err != nil {
				return pushCounts{}, err
			}
			value = float64(n)
		} else if !ok {
			return pushCounts{}, fmt.Errorf("the metric %s is missing", c.metric)
		}
		counts.work = append(counts.work, value)
	}
	return counts, nil
}

// pushPostfix is a Postfix that receives logins as ETRN commands on reused connections.
type pushPostfix struct{ *postfix }

func (p *pushPostfix) startWithMail(ctx context.Context, l pushLoad) error {
	var routes strings.Builder
	for i := range l.Customers {
		host, port, _ := net.SplitHostPort(l.route(i))
		fmt.Fprintf(&routes, "%s smtp:[%s]:%s\n", accountDomain(i), host, port)
	}
	p.routes = routes.String()
	p.processLimit = 100                                     // the default; each further process costs CPU time to start
	p.extraSettings = "smtpd_junk_command_limit = 1000000\n" // ETRN counts as a junk command
	if l.StartTLS {
		p.extraSettings += "smtp_tls_security_level = may\n"
	}
	if err := p.start(ctx, serverConfig{}); err != nil {
		return err
	}
	if err := l.send(ctx, p.smtp); err != nil {
		return err
	}
	return waitUntil(ctx, 250*time.Millisecond, "all messages are deferred", func() (bool, error) {
		return p.isIdleWith(ctx, l.Customers*l.Messages)
	})
}

func (p *pushPostfix) dialLogins(ctx context.Context) (io.Closer, func(int) error, error) {
	c, err := dialSMTP(ctx, p.smtp)
	return c, func(i int) error { return exchange(c, c.r, "ETRN "+string(accountDomain(i))+"\r\n", "250") }, err
}

func (p *pushPostfix) isIdleWith(ctx context.Context, messages int) (bool, error) {
	idle, err := p.isIdle(ctx)
	return idle && countFiles(p.path("queue/deferred")) == messages, err
}

// counters counts only the deferrals that follow a connection attempt.
func (p *pushPostfix) counters(context.Context) (pushCounts, error) {
	log, err := os.ReadFile(p.path("mail.log"))
	return pushCounts{failedLogins: bytes.Count(log, []byte("status=deferred (connect to "))}, err
}
