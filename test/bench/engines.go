package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"
)

const (
	rspamdProgram = "/usr/bin/rspamd"
	clamdProgram  = "/usr/sbin/clamd"
	rspamdConfig  = "/etc/rspamd/rspamd.conf"
)

// engines are Rspamd and clamd, in networks of their own, which have not even loopback: they ask
// the world for lists and names. bsmtpd reaches them through sockets in the file system.
type engines struct {
	rspamd, clamd string // sockets
	all           *group
	run           []*running
}

// startEngines starts them in a directory. Rspamd's patterns, which take it a minute to compile,
// stay in patterns.
func startEngines(ctx context.Context, dir, patterns string) (*engines, error) {
	e := &engines{rspamd: dir + "/run/scan.sock", clamd: dir + "/run/clamd.sock", all: newGroup("engines")}
	for _, d := range []string{patterns, dir + "/db", dir + "/run", dir + "/log", dir + "/conf/local.d", dir + "/conf/override.d", dir + "/signatures", dir + "/tmp"} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return e, err
		}
	}
	for name, text := range map[string]string{
		"conf/override.d/options.inc":           fmt.Sprintf(`hs_cache_dir = %q; dns { nameserver = ["127.0.0.1:53"]; }`, patterns),
		"conf/override.d/logging.inc":           `level = "notice";`,
		"conf/override.d/worker-normal.inc":     fmt.Sprintf(`count = 2; bind_socket = "%s mode=0666";`, e.rspamd),
		"conf/override.d/worker-controller.inc": fmt.Sprintf(`bind_socket = "%s/run/control.sock mode=0600";`, dir),
		"conf/override.d/worker-proxy.inc":      "enabled = false;",
		"conf/local.d/fuzzy_check.conf":         "enabled = false;",
		"conf/local.d/rbl.conf":                 "enabled = false;",
		"conf/local.d/rspamd_update.conf":       "enabled = false;",
		"signatures/own.hdb":                    "44d88612fea8a8f36de82e1278abb02f:68:Test.Eicar\n",
		"clamd.conf": fmt.Sprintf("Foreground yes\nLogFile %s/log/clamd\nTemporaryDirectory %s/tmp\nDatabaseDirectory %s/signatures\nLocalSocket %s\nPhishingScanURLs no\nSelfCheck 0\n",
			dir, dir, dir, e.clamd),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			return e, err
		}
	}
	for _, argv := range [][]string{
		{clamdProgram, "-c", dir + "/clamd.conf"},
		{rspamdProgram, "-f", "-i", "-c", rspamdConfig, "--var", "DBDIR=" + dir + "/db", "--var", "RUNDIR=" + dir + "/run", "--var", "LOGDIR=" + dir + "/log", "--var", "LOCAL_CONFDIR=" + dir + "/conf"},
	} {
		r, err := begin(e.all.command("/usr/bin/unshare", append([]string{"--net"}, argv...)...))
		if err != nil {
			return e, err
		}
		e.run = append(e.run, r)
	}
	for _, socket := range []string{e.clamd, e.rspamd} {
		if err := until(ctx, 100*time.Millisecond, socket+" answers", func() (bool, error) {
			c, err := net.Dial("unix", socket)
			if err == nil {
				c.Close()
			}
			return err == nil, err
		}); err != nil {
			return e, err
		}
	}
	return e, nil
}

func (e *engines) stop() {
	for _, r := range e.run {
		r.end(10 * time.Second)
	}
	e.all.end()
}

// acceptWithEngines finds out what bsmtpd's own stages add when Rspamd and clamd look at each
// message. Both have less to do than elsewhere: clamd knows one virus, and Rspamd can ask nobody.
func acceptWithEngines(ctx context.Context, b *bench) error {
	if os.Geteuid() != 0 {
		return skipped("requires root")
	}
	if err := needs(rspamdProgram, clamdProgram, rspamdConfig, "/usr/bin/unshare"); err != nil {
		return err
	}
	patterns, err := filepath.Abs(".cache/rspamd")
	if err != nil {
		return err
	}
	dir, err := b.fresh("engines")
	if err != nil {
		return err
	}
	e, err := startEngines(ctx, dir, patterns)
	defer e.stop()
	if err != nil {
		return err
	}
	a, done, err := b.strangers()
	if err != nil {
		return err
	}
	defer done()
	a.sessions, a.setup.hold = 16, true
	a.setup.settings["filter.rspamd.address"], a.setup.settings["filter.clamd.address"] = e.rspamd, e.clamd
	speed := figure{Name: "accept 4 KiB with Rspamd and clamd scanning, 16 sessions", Unit: "messages/s"}
	cpu := figure{Name: "CPU time of bsmtpd per 1,000 messages", Unit: "s"}
	theirs := figure{Name: "CPU time of Rspamd and clamd", Unit: "s"}
	part := figure{Name: "built-in stages' share of filter time", Unit: "%", Target: target{AtMost: 10}}
	err = b.turnsOf(ctx, a.setup, b.ours, func(ctx context.Context, srv server, round int) error {
		perSecond, err := a.warmUp(ctx, srv.addr(), size(b, 2*time.Second, 200*time.Millisecond))
		if err != nil {
			return err
		}
		used, err := cpuOf(srv.group(), e.all)
		if err != nil {
			return err
		}
		n := a.count(b, perSecond)
		profiled := b.profile(srv, round, b.length())
		took, err := a.bring(ctx, srv.addr(), n)
		if err != nil {
			return err
		}
		if err != nil {
			return err
		}
		now, err := cpuOf(srv.group(), e.all)
		profiled()
		if err != nil {
			return err
		}
		seen, err := srv.(*bsmtpd).counters(ctx)
		if err != nil {
			return err
		}
		const spent = "filter_stage_seconds_total"
		speed.add(srv.name(), float64(n)/took.Seconds())
		cpu.add(srv.name(), (now[0]-used[0]).Seconds()/float64(n)*1000)
		theirs.add(srv.name(), (now[1]-used[1]).Seconds()/float64(n)*1000)
		part.add(srv.name(), 100*(1-seen[spent+`{stage="engines"}`]/seen[spent]))
		return nil
	})
	b.figures = append(b.figures, speed, cpu, theirs, part)
	return err
}

func cpuOf(groups ...*group) (out []time.Duration, err error) {
	for _, g := range groups {
		used, err := g.cpu()
		if err != nil {
			return nil, err
		}
		out = append(out, used)
	}
	return out, nil
}
