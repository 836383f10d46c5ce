package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

// deepQueue measures bsmtpd and Postfix with far more queued mail than normal operation should produce.
func deepQueue(ctx context.Context, b *bench) error {
	if err := deepBsmtpd(ctx, b); err != nil {
		return fmt.Errorf("bsmtpd: %w", err)
	}
	if b.postfixSkipReason != "" {
		return nil
	}
	if err := deepPostfix(ctx, b); err != nil {
		return fmt.Errorf("postfix: %w", err)
	}
	return nil
}

const deepMessageSize = 4096

// queueReport records the measurements of one server with a deep queue.
type queueReport struct {
	b      *bench
	server string
}

func (r queueReport) add(name, unit string, want target, values ...float64) {
	f := measurement{Name: name, Unit: unit, Target: want}
	for _, v := range values {
		f.add(r.server, v)
	}
	r.b.measurements = append(r.b.measurements, f)
}

// deepMessages returns the number of messages in the deep queue.
func deepMessages(b *bench) int { return 10 * deepAccounts(b) }

func deepAccounts(b *bench) int { return fullOrQuick(b, b.customers, 1000) }

func newDeepServer(b *bench) *populatedServer {
	return &populatedServer{newBsmtpd(b), deepAccounts(b)}
}

// startWithOfflineAccounts starts s with accounts whose servers refuse connections. It returns a sender that
// distributes messages evenly among them.
func (s *populatedServer) startWithOfflineAccounts(ctx context.Context, cfg serverConfig) (*bulkSender, error) {
	if err := s.start(ctx, cfg); err != nil {
		return nil, err
	}
	downAddr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	if err := s.importAccounts(ctx, func(int) string { return downAddr }); err != nil {
		return nil, err
	}
	return &bulkSender{addrs: []string{s.smtp}, connections: 64, size: deepMessageSize, to: func(i int) string { return accountAddress(i % s.accounts) }}, nil
}

// stoppedDeepServer returns a stopped server that holds the deep queue. Filling the queue takes many minutes, so the
// server of the deep scenario is reused if that has run.
func stoppedDeepServer(ctx context.Context, b *bench) (*populatedServer, error) {
	if b.deepServer != nil {
		return b.deepServer, nil
	}
	srv := newDeepServer(b)
	defer srv.stop()
	sender, err := srv.startWithOfflineAccounts(ctx, serverConfig{hold: true})
	if err != nil {
		return nil, err
	}
	if err := sender.send(ctx, 0, deepMessages(b), nil); err != nil {
		return nil, err
	}
	return srv, srv.waitAllFailing(ctx)
}

func deepBsmtpd(ctx context.Context, b *bench) error {
	srv := newDeepServer(b)
	n, firstBatch := deepMessages(b), srv.accounts
	r := queueReport{b, srv.name()}
	defer srv.stop()
	f, err := srv.startWithOfflineAccounts(ctx, serverConfig{hold: true})
	if err != nil {
		return err
	}
	peak := watchMemory(srv.group(), time.Second)
	defer peak()
	var fill fillCost
	if err := fill.send(ctx, srv, f, 0, firstBatch); err != nil {
		return err
	}
	if err := r.measureCommand(ctx, fmt.Sprintf("queue list of %s messages", formatNumber(float64(firstBatch))), target{}, firstBatch, srv.cli("queue", "list")); err != nil {
		return err
	}
	// The duration of a profile is set in advance. The rest of the fill is nine times as large as the first batch.
	waitProfile := b.profile(srv.bsmtpd, 0, 6*fill.elapsed)
	defer waitProfile()
	if err := fill.send(ctx, srv, f, firstBatch, n); err != nil {
		return err
	}
	waitProfile()
	prefix := formatNumber(float64(n)) + " queued: "
	r.add(prefix+"fill rate while customers' servers refuse connections", "messages/s", target{}, float64(n)/fill.elapsed.Seconds())
	r.add(prefix+"CPU time of the server while filling", "s", target{}, fill.cpu.Seconds())
	if err := srv.waitAllFailing(ctx); err != nil {
		return err
	}
	b.deepServer = srv
	r.add(prefix+"peak memory while filling, RSS", "MiB", memoryTarget(srv.accounts, 1), mib(peak().rss))
	if err := r.measureDisk(ctx, prefix, srv.dataDir(), n); err != nil {
		return err
	}
	return r.measureRestarts(ctx, srv, prefix, n)
}

// fillCost is the time and the server's CPU time that filling the queue has taken so far.
type fillCost struct{ elapsed, cpu time.Duration }

// send sends the messages numbered from up to end, adds their cost and logs the rate of the fill so far.
func (c *fillCost) send(ctx context.Context, srv *populatedServer, sender *bulkSender, from, end int) error {
	before, errBefore := srv.group().cpu()
	start := time.Now()
	if err := sender.send(ctx, from, end, nil); err != nil {
		return err
	}
	c.elapsed += time.Since(start)
	after, errAfter := srv.group().cpu()
	c.cpu += after - before
	srv.b.logf("    queued %d messages at %.0f messages/s, with %.1f s of server CPU time", end, float64(end)/c.elapsed.Seconds(), c.cpu.Seconds())
	return errors.Join(errBefore, errAfter)
}

// measureDisk gives the server time for background cleanup, then records the disk space used per byte of mail.
func (r queueReport) measureDisk(ctx context.Context, prefix, dir string, n int) error {
	select {
	case <-time.After(fullOrQuick(r.b, 20*time.Second, time.Second)):
	case <-ctx.Done():
		return ctx.Err()
	}
	used, err := diskUsage(dir)
	r.add(prefix+"disk space per byte of mail", "×", target{AtMost: 1.3}, float64(used)/float64(n)/deepMessageSize)
	return err
}

// measureRestarts measures the startup time of bsmtpd with a deep queue, and then the time and memory that queue
// and history commands need.
func (r queueReport) measureRestarts(ctx context.Context, srv *populatedServer, prefix string, n int) error {
	var afterStop, afterKill []float64
	for range r.b.rounds {
		srv.proc.stop(time.Minute)
		elapsed, err := srv.restart(ctx)
		if err != nil {
			return err
		}
		afterStop = append(afterStop, elapsed.Seconds())
	}
	srv.proc.kill()
	elapsed, err := srv.restart(ctx)
	if err != nil {
		return err
	}
	afterKill = append(afterKill, elapsed.Seconds())
	r.add(prefix+"startup to first accepted message, after a stop", "s", target{AtMost: 3}, afterStop...)
	r.add(prefix+"startup to first accepted message, after a kill", "s", target{AtMost: 3}, afterKill...)
	n += len(afterStop) + len(afterKill) // each restart queued one probe message
	peak := watchMemory(srv.group(), 200*time.Millisecond)
	defer peak()
	err = errors.Join(
		r.measureSummary(ctx, prefix, srv),
		r.measureCommand(ctx, prefix+"queue list", target{AtMost: 5}, n, srv.cli("queue", "list")),
		r.measureCommand(ctx, prefix+"queue list -o json", target{}, n, srv.cli("queue", "list", "-o", "json")),
		r.measureCommand(ctx, prefix+"full history search", target{AtMost: 1}, len(afterStop)+len(afterKill), srv.cli("history", "search", "--to", "user@*"))) // matches the probe messages
	r.add(prefix+"peak memory while listing after a restart, RSS", "MiB", target{AtMost: 512}, mib(peak().rss))
	return err
}

// restart launches the stopped server on its existing data and returns the time until it has accepted a probe
// message.
func (s *populatedServer) restart(ctx context.Context) (time.Duration, error) {
	s.procs.terminate() // the group has no processes left; this removes its cgroup
	start := time.Now()
	if err := s.launch(ctx); err != nil {
		return 0, err
	}
	err := waitAccepting(ctx, s.smtp, recipient)
	return time.Since(start), err
}

// cli returns the command line that runs a bsmtpd command against this node.
func (s *bsmtpd) cli(args ...string) []string {
	return append([]string{s.b.binary, "--data", s.dataDir()}, args...)
}

// measureCommand records the running time of a command, which must print at least minLines lines.
func (r queueReport) measureCommand(ctx context.Context, name string, want target, minLines int, args []string) error {
	_, elapsed, err := r.timeCommand(ctx, minLines, args)
	if err == nil {
		r.add(name, "s", want, elapsed...)
	}
	return err
}

// measureSummary records how long "queue summary" takes to print its first screen, and to print every queue.
func (r queueReport) measureSummary(ctx context.Context, prefix string, srv *populatedServer) error {
	firstScreen, elapsed, err := r.timeCommand(ctx, srv.accounts, srv.cli("queue", "summary"))
	if err == nil {
		r.add(prefix+"queue summary, first screen", "s", target{AtMost: 0.2}, firstScreen...)
		r.add(prefix+"queue summary", "s", target{}, elapsed...)
	}
	return err
}

// timeCommand runs a command once per round. It returns the seconds until its first screen of output and until its exit.
func (r queueReport) timeCommand(ctx context.Context, minLines int, args []string) (firstScreen, elapsed []float64, err error) {
	for range r.b.rounds {
		var out lineCounter
		var stderr bytes.Buffer
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Stdout, cmd.Stderr = &out, &stderr
		killOnParentExit(cmd)
		start := time.Now()
		if err := cmd.Run(); err != nil {
			return nil, nil, fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, stderr.String())
		}
		elapsed = append(elapsed, time.Since(start).Seconds())
		firstScreen = append(firstScreen, out.firstScreen.Sub(start).Seconds())
		if out.lines < minLines {
			return nil, nil, fmt.Errorf("%s: got %d lines, want at least %d", strings.Join(args, " "), out.lines, minLines)
		}
	}
	return firstScreen, elapsed, nil
}

// screenLines is the height of a large terminal.
const screenLines = 60

// lineCounter counts the lines that are written to it.
type lineCounter struct {
	lines       int
	firstScreen time.Time // when the last of the first screenLines lines was written
}

func (l *lineCounter) Write(b []byte) (int, error) {
	if l.lines < screenLines {
		l.firstScreen = time.Now()
	}
	l.lines += bytes.Count(b, []byte("\n"))
	return len(b), nil
}

func deepPostfix(ctx context.Context, b *bench) error {
	p := newPostfix(b)
	n := fullOrQuick(b, b.customers, 2000)
	r := queueReport{b, p.name()}
	defer p.stop()
	downAddr, err := freeAddr()
	if err != nil {
		return err
	}
	if err := p.start(ctx, serverConfig{route: downAddr}); err != nil {
		return err
	}
	f := &bulkSender{addrs: []string{p.smtp}, connections: 16, size: deepMessageSize, to: func(i int) string { return fmt.Sprintf("user%d@%s", i, customerDomain) }}
	start := time.Now()
	if err := f.send(ctx, 0, n, nil); err != nil {
		return err
	}
	prefix := fmt.Sprintf("Postfix, %s queued: ", formatNumber(float64(n)))
	r.add(prefix+"fill rate", "messages/s", target{}, float64(n)/time.Since(start).Seconds())
	if err := waitUntil(ctx, time.Second, "all messages are deferred", func() (bool, error) { return p.isIdle(ctx) }); err != nil {
		return err
	}
	if err := r.measureDisk(ctx, prefix, p.path("queue"), n); err != nil {
		return err
	}
	r.b.measurements[len(r.b.measurements)-1].Target = target{}
	if err := r.measureCommand(ctx, prefix+"postqueue -p", target{}, n, []string{"/usr/sbin/postqueue", "-c", p.path("etc"), "-p"}); err != nil {
		return err
	}
	var elapsed []float64
	for range b.rounds {
		p.stop()
		start := time.Now()
		if err := p.launch(ctx); err != nil {
			return err
		}
		if err := waitAccepting(ctx, p.smtp, recipient); err != nil {
			return err
		}
		elapsed = append(elapsed, time.Since(start).Seconds())
	}
	r.add(prefix+"startup to first accepted message", "s", target{}, elapsed...)
	return nil
}
