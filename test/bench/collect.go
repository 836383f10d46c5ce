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
	collectPassword = "collect-the-mail"
	providerDomain  = "provider.example"
)

// depot is a bsmtpd at which customers collect.
type depot struct {
	*bsmtpd
	pop3, imap string
}

// atDepot runs one whose customer has so many messages for an address.
func (b *bench) atDepot(ctx context.Context, to string, count int, do func(depot) error) (err error) {
	c := depot{bsmtpd: newBsmtpd(b)}
	if c.pop3, err = freeAddr(); err != nil {
		return err
	}
	if c.imap, err = freeAddr(); err != nil {
		return err
	}
	want := setup{hold: true, settings: map[string]any{"mailbox.pop3.listen": []string{c.pop3}, "mailbox.imap.listen": []string{c.imap}, "node.provider_domains": []string{providerDomain}}}
	return b.turn(ctx, c.bsmtpd, want, func() error {
		if _, err := c.api.SetPassword(ctx, customer, "", wire.SetPassword{Password: collectPassword}); err != nil {
			return err
		}
		f := fill{addrs: []string{c.smtp}, connections: 64, length: 4096, to: func(int) string { return to }}
		if err := f.bring(ctx, 0, count, nil); err != nil {
			return err
		}
		syscall.Sync()
		return do(c)
	})
}

// fetching is a way in which programs collect.
type fetching struct {
	name    string
	ahead   int // commands that are sent before an answer is read
	deletes bool
}

// rate is messages a second, from the connection to the answer to QUIT.
func (f fetching) rate(addr string, count int) (float64, error) {
	began := time.Now()
	c := harness.Collect(addr, customer, collectPassword, 5*time.Minute)
	defer c.Close()
	if n := len(c.Identifiers()); n != count {
		return 0, errors.Join(c.Err, fmt.Errorf("server lists %d messages, want %d", n, count))
	}
	for first := 1; first <= count && c.Err == nil; first += f.ahead {
		var commands []string
		for n := first; n < first+f.ahead && n <= count; n++ {
			commands = append(commands, fmt.Sprint("RETR ", n))
		}
		c.Put(commands...)
		for range commands {
			if text := c.Lines(); c.Err == nil && len(text) < 4000 {
				return 0, fmt.Errorf("unexpected message content %q", text)
			}
		}
		if f.deletes {
			c.Say(fmt.Sprint("DELE ", first))
		}
	}
	c.Say("QUIT")
	return float64(count) / time.Since(began).Seconds(), c.Err
}

// collect takes turns with Dovecot. Both have been logged in to before, and have their mail in the system's cache.
func collect(ctx context.Context, b *bench) error {
	if err := needs(dovecotProgram, dovecotPOP3); err != nil || os.Geteuid() != 0 {
		return skipped("requires root and Dovecot: apt install dovecot-pop3d")
	}
	count := size(b, 10_000, 200)
	ways := []fetching{{"RETR, one at a time", 1, false}, {"RETR, 100 pipelined", 100, false}, {"RETR and DELE, one at a time", 1, true}}
	ours, theirs := make([][]float64, len(ways)), make([][]float64, len(ways))
	measure := func(addr string, into [][]float64) error {
		_, err := ways[1].rate(addr, count)
		for i := 0; i < len(ways) && err == nil; i++ {
			var rate float64
			rate, err = ways[i].rate(addr, count)
			into[i] = append(into[i], rate)
		}
		return err
	}
	for range size(b, rounds, 1) {
		d, err := b.startDovecot(ctx, count, 4096+300) // what bsmtpd puts in front
		if err != nil {
			return err
		}
		syscall.Sync()
		err = measure(d.addr, theirs)
		if d.stop(); err != nil {
			return fmt.Errorf("dovecot: %w", err)
		}
		if err := b.atDepot(ctx, recipient, count, func(c depot) error { return measure(c.pop3, ours) }); err != nil {
			return err
		}
	}
	for i, way := range ways {
		b.figures = append(b.figures, figure{Name: way.name, Unit: "messages/s", Bsmtpd: ours[i], Target: target{AtLeast: median(theirs[i])},
			Note: fmt.Sprintf("Dovecot %s, ratio %s", values(theirs[i]), number(median(ours[i])/median(theirs[i])))})
	}
	return nil
}

// selects logs in by IMAP and opens the inbox, which has so many messages.
func selects(addr, login string, count int) (net.Conn, error) {
	c, err := net.DialTimeout("tcp", addr, time.Minute)
	if err != nil {
		return nil, err
	}
	c.SetDeadline(time.Now().Add(5 * time.Minute))
	fmt.Fprintf(c, "a LOGIN %s %s\r\nb SELECT INBOX\r\nc IDLE\r\n", login, collectPassword)
	var said string
	for r := bufio.NewReader(c); ; {
		line, err := r.ReadString('\n')
		if said += line; strings.HasPrefix(line, "+") && strings.Contains(said, fmt.Sprintf("* %d EXISTS", count)) {
			return c, nil
		}
		if err != nil || strings.HasPrefix(line, "+") || strings.HasPrefix(line, "c ") {
			c.Close()
			return nil, errors.Join(err, fmt.Errorf("unexpected IMAP response %q", said))
		}
	}
}

func bigBox(ctx context.Context, b *bench) error {
	count := size(b, 100_000, 500)
	second := target{AtMost: 1}
	pop3, lists := figure{Name: "POP3: connection to STAT", Unit: "s", Target: second}, figure{Name: "POP3: UIDL and LIST after STAT", Unit: "s"}
	first, imap := figure{Name: "IMAP: connection to SELECT, first session", Unit: "s", Target: second}, figure{Name: "IMAP: connection to SELECT, later sessions", Unit: "s", Target: second}
	err := b.atDepot(ctx, customer+"@"+providerDomain, count, func(at depot) error {
		for round := range 1 + size(b, 5, 1) {
			began := time.Now()
			c := harness.Collect(at.pop3, customer, collectPassword, time.Minute)
			stat := c.Say("STAT")
			pop3.add("bsmtpd", time.Since(began).Seconds())
			began = time.Now()
			c.Put("UIDL", "LIST")
			c.Lines()
			c.Lines()
			lists.add("bsmtpd", time.Since(began).Seconds())
			c.Say("QUIT")
			if c.Close(); c.Err != nil || !strings.HasPrefix(stat, fmt.Sprint(count, " ")) {
				return errors.Join(c.Err, fmt.Errorf("unexpected STAT response %q", stat))
			}
			began = time.Now()
			conn, err := selects(at.imap, customer, count)
			if err != nil {
				return err
			}
			if conn.Close(); round == 0 {
				first.add("bsmtpd", time.Since(began).Seconds())
			} else {
				imap.add("bsmtpd", time.Since(began).Seconds())
			}
		}
		return nil
	})
	b.figures = append(b.figures, pop3, lists, first, imap)
	return err
}

// collectors lets customers log in, each with a password of the usual kind and ten messages, and stay.
func collectors(ctx context.Context, b *bench) error {
	count := size(b, 1000, 10)
	login := func(i int) string { return fmt.Sprint("customer", i) }
	return b.atDepot(ctx, recipient, 0, func(at depot) error {
		for i := range count {
			if _, err := at.api.AddAccount(ctx, wire.Account{Login: mail.Login(login(i)), Route: "127.0.0.1:1"}); err != nil {
				return err
			}
			if _, err := at.api.SetPassword(ctx, mail.Login(login(i)), "", wire.SetPassword{Password: collectPassword}); err != nil {
				return err
			}
		}
		f := fill{addrs: []string{at.smtp}, connections: 8, length: 4096, to: func(i int) string { return login(i%count) + "@" + providerDomain }}
		if err := f.bring(ctx, 0, 10*count, nil); err != nil {
			return err
		}
		return errors.Join(
			b.stay(at, "POP3", count, func(i int) (io.Closer, error) {
				c := harness.Collect(at.pop3, login(i), collectPassword, 5*time.Minute)
				c.Retrieve(1)
				return c, c.Err
			}),
			b.stay(at, "IMAP, in IDLE", count, func(i int) (io.Closer, error) { return selects(at.imap, login(i), 10) }))
	})
}

// stay notes the most memory until so many sessions are there, and ends them.
func (b *bench) stay(at depot, name string, count int, enter func(int) (io.Closer, error)) error {
	most := watchMemory(at.group(), 200*time.Millisecond)
	defer most()
	for i := range count {
		c, err := enter(i)
		if err != nil {
			return err
		}
		defer c.Close()
	}
	time.Sleep(time.Second)
	what := fmt.Sprintf("peak memory with %s sessions of %s", number(float64(count)), name)
	b.figures = append(b.figures, figure{Name: what + ", PSS", Unit: "MiB", Bsmtpd: []float64{mib(most().pss)}, Target: target{AtMost: 200}},
		figure{Name: what + ", RSS", Unit: "MiB", Bsmtpd: []float64{mib(most().rss)}, Note: "the executable is counted once per process"})
	return nil
}
