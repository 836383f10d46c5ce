package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"time"
)

const clamdProgram = "/usr/sbin/clamd"

// scanners runs Rspamd and clamd. Each has its own network namespace without even loopback, because they would
// otherwise fetch lists and resolve names over the Internet. bsmtpd connects to them through Unix domain sockets.
type scanners struct {
	rspamd, clamd string // socket paths
	procs         *processGroup
	daemons       []*process
}

// startScanners starts Rspamd and clamd with their files in dir.
func startScanners(ctx context.Context, dir string) (*scanners, error) {
	s := &scanners{rspamd: dir + "/run/scan.sock", clamd: dir + "/run/clamd.sock", procs: newProcessGroup("engines")}
	if err := configureRspamd(dir, "127.0.0.1:53", map[string]string{
		"override.d/logging.inc":       `level = "notice";`,
		"override.d/worker-normal.inc": fmt.Sprintf(`count = 2; bind_socket = "%s mode=0666";`, s.rspamd),
		"override.d/worker-proxy.inc":  "enabled = false;",
	}); err != nil {
		return s, err
	}
	if err := os.MkdirAll(dir+"/tmp", 0o755); err != nil {
		return s, err
	}
	if err := writeFiles(dir, map[string]string{
		"signatures/own.hdb": "44d88612fea8a8f36de82e1278abb02f:68:Test.Eicar\n",
		"clamd.conf": fmt.Sprintf("Foreground yes\nLogFile %s/log/clamd\nTemporaryDirectory %s/tmp\nDatabaseDirectory %s/signatures\nLocalSocket %s\nPhishingScanURLs no\nSelfCheck 0\n",
			dir, dir, dir, s.clamd),
	}); err != nil {
		return s, err
	}
	for _, argv := range [][]string{{clamdProgram, "-c", dir + "/clamd.conf"}, append([]string{rspamdProgram}, rspamdArgs(dir)...)} {
		p, err := startProcess(s.procs.command("/usr/bin/unshare", append([]string{"--net"}, argv...)...))
		if err != nil {
			return s, err
		}
		s.daemons = append(s.daemons, p)
	}
	for _, socket := range []string{s.clamd, s.rspamd} {
		if err := waitUntil(ctx, 100*time.Millisecond, socket+" answers", func() (bool, error) {
			c, err := net.Dial("unix", socket)
			if err == nil {
				c.Close()
			}
			return err == nil, err
		}); err != nil {
			return s, err
		}
	}
	return s, nil
}

func (s *scanners) stop() {
	for _, p := range s.daemons {
		p.stop(10 * time.Second)
	}
	s.procs.terminate()
}

// acceptWithScanners measures the overhead of bsmtpd's built-in filter stages when Rspamd and clamd scan every
// message. Both scanners do less work than in production: clamd has one signature, and Rspamd has no network
// access.
func acceptWithScanners(ctx context.Context, b *bench) error {
	if os.Geteuid() != 0 {
		return skipError("requires root")
	}
	if err := requireFiles(rspamdProgram, clamdProgram, rspamdConfig, "/usr/bin/unshare"); err != nil {
		return err
	}
	dir, err := b.newDir("engines")
	if err != nil {
		return err
	}
	s, err := startScanners(ctx, dir)
	defer s.stop()
	if err != nil {
		return err
	}
	a, cleanup, err := b.filteredScenario()
	if err != nil {
		return err
	}
	defer cleanup()
	a.sessions, a.setup.hold = 16, true
	a.setup.settings["filter.rspamd.address"], a.setup.settings["filter.clamd.address"] = s.rspamd, s.clamd
	rate := measurement{Name: "accept 4 KiB with Rspamd and clamd scanning, 16 sessions", Unit: "messages/s"}
	cpu := measurement{Name: "CPU time of bsmtpd per 1,000 messages", Unit: "s"}
	scannerCPU := measurement{Name: "CPU time of Rspamd and clamd", Unit: "s"}
	builtinShare := measurement{Name: "built-in stages' share of filter time", Unit: "%", Target: target{AtMost: 10}}
	err = b.runRoundsWith(ctx, a.setup, b.bsmtpdOnly, func(ctx context.Context, srv server, round int) error {
		perSecond, err := a.warmUp(ctx, srv.addr(), fullOrQuick(b, 2*time.Second, 200*time.Millisecond))
		if err != nil {
			return err
		}
		before, err := cpuTimes(srv.group(), s.procs)
		if err != nil {
			return err
		}
		n := a.messageCount(b, perSecond)
		waitProfile := b.profile(srv, round, b.roundDuration())
		elapsed, err := a.send(ctx, srv.addr(), n)
		if err != nil {
			return err
		}
		after, err := cpuTimes(srv.group(), s.procs)
		waitProfile()
		if err != nil {
			return err
		}
		metrics, err := srv.(*bsmtpd).metrics(ctx)
		if err != nil {
			return err
		}
		const stageSeconds = "filter_stage_seconds_total"
		rate.add(srv.name(), float64(n)/elapsed.Seconds())
		cpu.add(srv.name(), (after[0]-before[0]).Seconds()/float64(n)*1000)
		scannerCPU.add(srv.name(), (after[1]-before[1]).Seconds()/float64(n)*1000)
		builtinShare.add(srv.name(), 100*(1-metrics[stageSeconds+`{stage="engines"}`]/metrics[stageSeconds]))
		return nil
	})
	b.measurements = append(b.measurements, rate, cpu, scannerCPU, builtinShare)
	return err
}

func cpuTimes(groups ...*processGroup) (out []time.Duration, err error) {
	for _, g := range groups {
		used, err := g.cpu()
		if err != nil {
			return nil, err
		}
		out = append(out, used)
	}
	return out, nil
}
