package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

// load describes the inbound mail that a scenario sends.
type load struct {
	bench    *bench
	sessions int
	size     int           // message size in bytes, including the header
	messages []testMessage // if nil, smtp-source sends one message repeatedly
	mx       *mxTraffic    // if not nil, replaces size and messages
}

// send sends count messages and returns the elapsed time. Except for mxTraffic, they go to the default customer over
// reused connections. It uses smtp-source if all messages are identical, and bulkSender otherwise.
func (l load) send(ctx context.Context, addr string, count int) (time.Duration, error) {
	if l.messages != nil || l.mx != nil {
		f := bulkSender{addrs: []string{addr}, connections: min(l.sessions, count), messages: l.messages, to: func(int) string { return recipient }}
		if l.mx != nil {
			f.compose, f.dialEach = l.mx.compose, l.mx.dial
		}
		start := time.Now()
		err := f.send(ctx, 0, count, nil)
		return time.Since(start), err
	}
	file, err := l.bench.messageFile(l.size)
	if err != nil {
		return 0, err
	}
	args := []string{"-4", "-d", "-C", "20", "-s", strconv.Itoa(min(l.sessions, count)), "-F", file, "-m", strconv.Itoa(count),
		"-f", sender, "-t", recipient, addr}
	cmd := exec.CommandContext(ctx, smtpSource, args...)
	killOnParentExit(cmd)
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	start := time.Now()
	if err := cmd.Run(); err != nil {
		return 0, fmt.Errorf("smtp-source: %w: %s", err, strings.TrimSpace(output.String()))
	}
	return time.Since(start), nil
}

// warmUp sends batches of doubling size until one takes at least minDuration. It returns the rate of that batch in
// messages per second.
func (l load) warmUp(ctx context.Context, addr string, minDuration time.Duration) (float64, error) {
	for count := 2 * l.sessions; ; count *= 2 {
		elapsed, err := l.send(ctx, addr, count)
		if err != nil {
			return 0, err
		}
		if elapsed >= minDuration {
			return float64(count) / elapsed.Seconds(), nil
		}
	}
}

// waitAccepting waits until the server at addr sends a 220 greeting and, unless to is empty, accepts a message for
// that recipient.
func waitAccepting(ctx context.Context, addr, to string) error {
	return waitUntil(ctx, 5*time.Millisecond, addr+" accepts mail", func() (bool, error) {
		err := probeSMTP(addr, to)
		return err == nil, err
	})
}

func probeSMTP(addr, to string) error {
	c, err := net.DialTimeout("tcp", addr, 2*time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(30 * time.Second))
	r := bufio.NewReader(c)
	command := func(line, want string) error {
		if line != "" {
			if _, err := c.Write([]byte(line + "\r\n")); err != nil {
				return err
			}
		}
		got, err := readReply(r)
		if err == nil && !strings.HasPrefix(got, want) {
			err = fmt.Errorf("unexpected reply to %q: %q", line, got)
		}
		return err
	}
	steps := [][2]string{{"", "220"}}
	if to != "" {
		steps = append(steps, [2]string{"EHLO bench.example", "250"}, [2]string{"MAIL FROM:<" + sender + ">", "250"}, [2]string{"RCPT TO:<" + to + ">", "250"},
			[2]string{"DATA", "354"}, [2]string{"Subject: ready\r\n\r\nready\r\n.", "250"})
	}
	for _, t := range append(steps, [2]string{"QUIT", "221"}) {
		if err := command(t[0], t[1]); err != nil {
			return err
		}
	}
	return nil
}

// readReply reads one SMTP reply and returns its last line.
func readReply(r *bufio.Reader) (string, error) {
	for {
		line, err := r.ReadString('\n')
		if err != nil || len(line) < 4 || line[3] != '-' {
			return strings.TrimRight(line, "\r\n"), err
		}
	}
}
