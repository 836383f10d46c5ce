package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"time"
)

// sweep measures the cost of the four-hourly queue sweep when all customer servers are down. In the first run, all
// connections are refused, as by a host whose mail server has stopped. In the second, some time out, as when the
// customer's link is down.
func sweep(ctx context.Context, b *bench) error {
	srv := &populatedServer{newBsmtpd(b), fullOrQuick(b, b.customers, 1000)}
	unresponsive := fullOrQuick(b, 20_000, 100)
	defer srv.stop()
	serverAddrs, err := customerAddrs(2)
	if err != nil {
		return err
	}
	route := func(i int) string {
		if i < unresponsive {
			return serverAddrs[1]
		}
		return serverAddrs[0]
	}
	if err := b.startWithQueuedMail(ctx, srv, nil, route); err != nil {
		return err
	}
	refusedLabel := fmt.Sprintf("sweep of %s queues, all connections refused", formatNumber(float64(srv.accounts)))
	if err := b.measureSweep(ctx, srv, refusedLabel, nil, target{AtMost: (10 * time.Minute).Seconds()}); err != nil {
		return err
	}
	h, err := openBlackHole(serverAddrs[1])
	if err != nil {
		return err
	}
	defer h.close()
	// A provider of this size would raise delivery.sessions, because each attempt to reach an unresponsive server
	// occupies a session for the whole delivery.connect_timeout.
	const sessions = 2000
	timeoutLabel := fmt.Sprintf("sweep of %s queues, %s with connection timeouts, delivery.sessions %d", formatNumber(float64(srv.accounts)), formatNumber(float64(unresponsive)), sessions)
	return b.measureSweep(ctx, srv, timeoutLabel, map[string]any{"delivery.sessions": sessions}, target{AtMost: (10 * time.Minute).Seconds()})
}

// measureSweep restarts the server with a short sweep interval and measures the sweep that follows.
func (b *bench) measureSweep(ctx context.Context, srv *populatedServer, name string, extra map[string]any, want target) error {
	srv.stop()
	settings := map[string]any{"spool.sweep_interval": "1m"}
	maps.Copy(settings, extra)
	if err := srv.writeConfig(serverConfig{settings: settings}); err != nil {
		return err
	}
	if err := srv.launch(ctx); err != nil {
		return err
	}
	if err := waitUntil(ctx, 100*time.Millisecond, "a sweep begins", func() (bool, error) {
		m, err := srv.metrics(ctx)
		return m["delivery_swept_total"] > 0, err
	}); err != nil {
		return err
	}
	// Restore the default interval, so that no second sweep starts during the measurement.
	settings["spool.sweep_interval"] = "4h"
	if err := srv.writeConfig(serverConfig{settings: settings}); err != nil {
		return err
	}
	start := time.Now()
	before, err := srv.group().cpu()
	if err != nil {
		return err
	}
	waitProfile := b.profile(srv.bsmtpd, 0, 10*time.Second)
	peak := watchMemory(srv.group(), time.Second)
	defer peak()
	var sessions float64
	sockets := 0
	err = waitUntil(ctx, 100*time.Millisecond, "all queues have been tried", func() (bool, error) {
		m, err := srv.metrics(ctx)
		sessions = max(sessions, m["delivery_running"])
		sockets = max(sockets, countOpenFiles(srv.pid()))
		return m["delivery_sessions_total"] >= float64(srv.accounts) && m["delivery_running"] == 0, err
	})
	elapsed := time.Since(start)
	memory := peak()
	waitProfile()
	if err != nil {
		return err
	}
	after, err := srv.group().cpu()
	add := func(label, unit string, value float64, want target) {
		b.measurements = append(b.measurements, measurement{Name: name + ": " + label, Unit: unit, Bsmtpd: []float64{value}, Target: want})
	}
	add("time", "s", elapsed.Seconds(), want)
	add("CPU", "s", (after - before).Seconds(), target{})
	add("concurrent sessions", "", sessions, target{})
	add("peak open files", "", float64(sockets), target{})
	add("peak memory, RSS", "MiB", mib(memory.rss), target{})
	return err
}

// pid returns the PID of the main bsmtpd process.
func (s *bsmtpd) pid() int { return s.proc.cmd.Process.Pid }

func countOpenFiles(pid int) int {
	d, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return 0
	}
	return len(d)
}
