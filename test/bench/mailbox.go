package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

const (
	mailboxPassword = "collect-the-mail"
	providerDomain  = "provider.example"
)

// mailboxServer is a bsmtpd with POP3 and IMAP listeners.
type mailboxServer struct {
	*bsmtpd
	pop3, imap string
}

// withMailboxServer starts a mailboxServer, sends count messages to the default customer at the address to, and
// calls fn.
func (b *bench) withMailboxServer(ctx context.Context, to string, count int, fn func(mailboxServer) error) (err error) {
	srv := mailboxServer{bsmtpd: newBsmtpd(b)}
	if srv.pop3, err = freeAddr(); err != nil {
		return err
	}
	if srv.imap, err = freeAddr(); err != nil {
		return err
	}
	cfg := serverConfig{hold: true, settings: map[string]any{"mailbox.pop3.listen": []string{srv.pop3}, "mailbox.imap.listen": []string{srv.imap}, "node.provider_domains": []string{providerDomain}}}
	return b.withServer(ctx, srv.bsmtpd, cfg, func() error {
		if _, err := srv.api.SetPassword(ctx, customer, "", wire.SetPassword{Password: mailboxPassword}); err != nil {
			return err
		}
		f := bulkSender{addrs: []string{srv.smtp}, connections: 64, size: 4096, to: func(int) string { return to }}
		if err := f.send(ctx, 0, count, nil); err != nil {
			return err
		}
		syscall.Sync()
		return fn(srv)
	})
}

// fetchMode describes how a POP3 client fetches mail.
type fetchMode struct {
	name          string
	pipelineDepth int // number of commands sent before reading a response
	deletes       bool
}

// rate fetches all count messages and returns messages per second, timed from connecting to the response to QUIT.
func (f fetchMode) rate(addr string, count int) (float64, error) {
	start := time.Now()
	c := harness.DialPOP3(addr, customer, mailboxPassword, 5*time.Minute)
	defer c.Close()
	if n := len(c.UIDs()); n != count {
		return 0, errors.Join(c.Err, fmt.Errorf("server lists %d messages, want %d", n, count))
	}
	for first := 1; first <= count && c.Err == nil; first += f.pipelineDepth {
		var commands []string
		for n := first; n < first+f.pipelineDepth && n <= count; n++ {
			commands = append(commands, fmt.Sprint("RETR ", n))
		}
		c.Send(commands...)
		for range commands {
			if msg := c.ReadMultiline(); c.Err == nil && len(msg) < 4000 {
				return 0, fmt.Errorf("unexpected message content %q", msg)
			}
		}
		if f.deletes {
			c.Command(fmt.Sprint("DELE ", first))
		}
	}
	c.Command("QUIT")
	return float64(count) / time.Since(start).Seconds(), c.Err
}

// fetchPOP3 measures the POP3 throughput of Dovecot and bsmtpd alternately. An unmeasured session comes first, so
// both servers have handled a login and have the mail in the page cache.
func fetchPOP3(ctx context.Context, b *bench) error {
	if err := requireFiles(dovecotProgram, dovecotPOP3); err != nil || os.Geteuid() != 0 {
		return skipError("requires root and Dovecot: apt install dovecot-pop3d")
	}
	count := fullOrQuick(b, 10_000, 200)
	modes := []fetchMode{{"RETR, one at a time", 1, false}, {"RETR, 100 pipelined", 100, false}, {"RETR and DELE, one at a time", 1, true}}
	bsmtpdRates, dovecotRates := make([][]float64, len(modes)), make([][]float64, len(modes))
	measure := func(addr string, rates [][]float64) error {
		_, err := modes[1].rate(addr, count)
		for i := 0; i < len(modes) && err == nil; i++ {
			var rate float64
			rate, err = modes[i].rate(addr, count)
			rates[i] = append(rates[i], rate)
		}
		return err
	}
	for range b.rounds {
		d, err := b.startDovecot(ctx, count, 4096+300) // 300 for the headers that bsmtpd prepends
		if err != nil {
			return err
		}
		syscall.Sync()
		err = measure(d.addr, dovecotRates)
		if d.stop(); err != nil {
			return fmt.Errorf("dovecot: %w", err)
		}
		if err := b.withMailboxServer(ctx, recipient, count, func(c mailboxServer) error { return measure(c.pop3, bsmtpdRates) }); err != nil {
			return err
		}
	}
	for i, mode := range modes {
		b.measurements = append(b.measurements, measurement{Name: mode.name, Unit: "messages/s", Bsmtpd: bsmtpdRates[i], Target: target{AtLeast: median(dovecotRates[i])},
			Note: fmt.Sprintf("Dovecot %s, ratio %s", formatValues(dovecotRates[i]), formatNumber(median(bsmtpdRates[i])/median(dovecotRates[i])))})
	}
	return nil
}

// selectInbox logs in by IMAP, selects INBOX, checks that it has count messages, and returns the connection in
// IDLE.
func selectInbox(addr, login string, count int) (net.Conn, error) {
	c, err := net.DialTimeout("tcp", addr, time.Minute)
	if err != nil {
		return nil, err
	}
	c.SetDeadline(time.Now().Add(5 * time.Minute))
	fmt.Fprintf(c, "a LOGIN %s %s\r\nb SELECT INBOX\r\nc IDLE\r\n", login, mailboxPassword)
	var response string
	for r := bufio.NewReader(c); ; {
		line, err := r.ReadString('\n')
		if response += line; strings.HasPrefix(line, "+") && strings.Contains(response, fmt.Sprintf("* %d EXISTS", count)) {
			return c, nil
		}
		if err != nil || strings.HasPrefix(line, "+") || strings.HasPrefix(line, "c ") {
			c.Close()
			return nil, errors.Join(err, fmt.Errorf("unexpected IMAP response %q", response))
		}
	}
}

func largeMailbox(ctx context.Context, b *bench) error {
	count := fullOrQuick(b, 100_000, 500)
	oneSecond := target{AtMost: 1}
	pop3, lists := measurement{Name: "POP3: connection to STAT", Unit: "s", Target: oneSecond}, measurement{Name: "POP3: UIDL and LIST after STAT", Unit: "s"}
	first, imap := measurement{Name: "IMAP: connection to SELECT, first session", Unit: "s", Target: oneSecond}, measurement{Name: "IMAP: connection to SELECT, later sessions", Unit: "s", Target: oneSecond}
	err := b.withMailboxServer(ctx, customer+"@"+providerDomain, count, func(srv mailboxServer) error {
		for round := range 1 + fullOrQuick(b, 5, 1) {
			start := time.Now()
			c := harness.DialPOP3(srv.pop3, customer, mailboxPassword, time.Minute)
			stat := c.Command("STAT")
			pop3.add("bsmtpd", time.Since(start).Seconds())
			start = time.Now()
			c.Send("UIDL", "LIST")
			c.ReadMultiline()
			c.ReadMultiline()
			lists.add("bsmtpd", time.Since(start).Seconds())
			c.Command("QUIT")
			if c.Close(); c.Err != nil || !strings.HasPrefix(stat, fmt.Sprint(count, " ")) {
				return errors.Join(c.Err, fmt.Errorf("unexpected STAT response %q", stat))
			}
			start = time.Now()
			conn, err := selectInbox(srv.imap, customer, count)
			if err != nil {
				return err
			}
			if conn.Close(); round == 0 {
				first.add("bsmtpd", time.Since(start).Seconds())
			} else {
				imap.add("bsmtpd", time.Since(start).Seconds())
			}
		}
		return nil
	})
	b.measurements = append(b.measurements, pop3, lists, first, imap)
	return err
}

// mailboxSessions measures memory use with many open POP3 or IMAP sessions. Each session has its own account, with
// an ordinary password and ten messages.
func mailboxSessions(ctx context.Context, b *bench) error {
	count := fullOrQuick(b, 1000, 10)
	login := func(i int) string { return fmt.Sprint("customer", i) }
	return b.withMailboxServer(ctx, recipient, 0, func(srv mailboxServer) error {
		for i := range count {
			if _, err := srv.api.AddAccount(ctx, wire.Account{Login: mail.Login(login(i)), Route: "127.0.0.1:1"}); err != nil {
				return err
			}
			if _, err := srv.api.SetPassword(ctx, mail.Login(login(i)), "", wire.SetPassword{Password: mailboxPassword}); err != nil {
				return err
			}
		}
		f := bulkSender{addrs: []string{srv.smtp}, connections: 8, size: 4096, to: func(i int) string { return login(i%count) + "@" + providerDomain }}
		if err := f.send(ctx, 0, 10*count, nil); err != nil {
			return err
		}
		return errors.Join(
			b.measureSessionMemory(srv, "POP3", count, func(i int) (io.Closer, error) {
				c := harness.DialPOP3(srv.pop3, login(i), mailboxPassword, 5*time.Minute)
				c.Retrieve(1)
				return c, c.Err
			}),
			b.measureSessionMemory(srv, "IMAP, in IDLE", count, func(i int) (io.Closer, error) { return selectInbox(srv.imap, login(i), 10) }))
	})
}

// measureSessionMemory opens count sessions, records the server's peak memory up to then, and closes them.
func (b *bench) measureSessionMemory(srv mailboxServer, name string, count int, connect func(int) (io.Closer, error)) error {
	peak := watchMemory(srv.group(), 200*time.Millisecond)
	defer peak()
	for i := range count {
		c, err := connect(i)
		if err != nil {
			return err
		}
		defer c.Close()
	}
	time.Sleep(time.Second)
	label := fmt.Sprintf("peak memory with %s sessions of %s", formatNumber(float64(count)), name)
	b.measurements = append(b.measurements, measurement{Name: label + ", PSS", Unit: "MiB", Bsmtpd: []float64{mib(peak().pss)}, Target: target{AtMost: 200}},
		measurement{Name: label + ", RSS", Unit: "MiB", Bsmtpd: []float64{mib(peak().rss)}, Note: "the executable is counted once per process"})
	return nil
}
