package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

const (
	rspamdProgram = "/usr/bin/rspamd"
	rspamdConfig  = "/etc/rspamd/rspamd.conf"
	rspamdCache   = ".cache/rspamd" // compiled patterns, which take a minute to build
)

// configureRspamd prepares dir for an Rspamd that resolves names only at nameServer, and uses no module that needs an
// Internet service. files holds further configuration, by path within the local configuration directory.
func configureRspamd(dir, nameServer string, files map[string]string) error {
	cacheDir, err := filepath.Abs(rspamdCache)
	if err != nil {
		return err
	}
	for _, d := range []string{cacheDir, dir + "/db", dir + "/run", dir + "/log"} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return err
		}
	}
	return errors.Join(writeFiles(dir+"/conf", files), writeFiles(dir+"/conf", map[string]string{
		"override.d/options.inc":           fmt.Sprintf(`hs_cache_dir = %q; dns { nameserver = [%q]; }`, cacheDir, nameServer),
		"override.d/worker-controller.inc": fmt.Sprintf(`bind_socket = "%s/run/control.sock mode=0600";`, dir),
		"local.d/fuzzy_check.conf":         "enabled = false;",
		"local.d/rbl.conf":                 "enabled = false;",
		"local.d/rspamd_update.conf":       "enabled = false;",
	}))
}

// rspamdArgs returns the arguments that run Rspamd in the foreground with the files from configureRspamd.
func rspamdArgs(dir string) []string {
	return []string{"-f", "-i", "-c", rspamdConfig,
		"--var", "DBDIR=" + dir + "/db", "--var", "RUNDIR=" + dir + "/run", "--var", "LOGDIR=" + dir + "/log", "--var", "LOCAL_CONFDIR=" + dir + "/conf"}
}

// writeFiles writes files, given by their paths within dir, and creates their directories.
func writeFiles(dir string, files map[string]string) error {
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// postfixWithRspamd is Postfix with Rspamd as its milter. With a cgroup, its CPU time is their sum.
type postfixWithRspamd struct {
	*postfix
	nameServer  string
	needsCgroup bool // skip the scenario unless the process group can count Rspamd's CPU time
	rspamdDir   string
	rspamd      *process
}

func (p *postfixWithRspamd) start(ctx context.Context, s serverConfig) (err error) {
	if p.rspamdDir, err = p.b.newDir("rspamd"); err != nil {
		return err
	}
	socket := p.rspamdDir + "/run/milter.sock"
	p.extraSettings += "smtpd_milters = unix:" + socket + "\nmilter_default_action = tempfail\n"
	if err := configureRspamd(p.rspamdDir, p.nameServer, map[string]string{
		"override.d/logging.inc":       `level = "silent";`, // only the result of each scan
		"override.d/worker-normal.inc": "enabled = false;",
		"override.d/worker-proxy.inc":  fmt.Sprintf(`count = %d; bind_socket = "%s mode=0666"; upstream "local" { default = yes; self_scan = yes; }`, runtime.NumCPU(), socket),
		"local.d/options.inc":          "check_local = true;", // otherwise a loopback client is exempt from SPF, DKIM and DMARC
		"local.d/asn.conf":             "enabled = false;",
		"local.d/phishing.conf":        "phishtank_enabled = false;",
		"local.d/dkim_signing.conf":    "enabled = false;",
		"local.d/arc.conf":             "sign_local = false;",
	}); err != nil {
		return err
	}
	if err := p.postfix.start(ctx, s); err != nil {
		return err
	}
	if p.needsCgroup && p.procs.dir == "" {
		return skipError("requires a cgroup to count the CPU time of Postfix and Rspamd together")
	}
	if p.rspamd, err = startProcess(p.procs.command(rspamdProgram, rspamdArgs(p.rspamdDir)...)); err != nil {
		return err
	}
	return p.waitReady(ctx, socket)
}

// waitReady waits until Rspamd listens and has loaded its compiled patterns. Until then, it spends time on compiling,
// and scans with a slower engine.
func (p *postfixWithRspamd) waitReady(ctx context.Context, socket string) error {
	err := waitUntil(ctx, 100*time.Millisecond, "Rspamd has loaded its patterns", func() (bool, error) {
		if !p.rspamd.alive() {
			return true, nil
		}
		_, socketErr := os.Stat(socket)
		log, err := p.readLog()
		return log.ready, errors.Join(socketErr, err)
	})
	if err == nil && !p.rspamd.alive() {
		return errors.New("rspamd has exited; run with -keep, and see its log in " + p.rspamdDir)
	}
	return err
}

func (p *postfixWithRspamd) stop() {
	p.rspamd.stop(10 * time.Second)
	p.postfix.stop()
}

func (p *postfixWithRspamd) readLog() (rspamdLog, error) {
	text, err := os.ReadFile(p.rspamdDir + "/log/rspamd.log")
	return parseRspamdLog(string(text)), err
}

// checkScanned returns an error unless Rspamd has scanned every queued message.
func (p *postfixWithRspamd) checkScanned(ctx context.Context) error {
	queued, err := p.queued(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // Rspamd logs a scan after its reply
	defer cancel()
	return waitUntil(ctx, 100*time.Millisecond, "Rspamd has logged its scans", func() (bool, error) {
		log, err := p.readLog()
		return true, errors.Join(err, log.checkScanned(queued))
	})
}

// rspamdLog holds counts from Rspamd's log.
type rspamdLog struct {
	ready         bool // the compiled patterns are loaded
	authenticated int  // scans in which SPF and DMARC passed
	signed        int  // those of them in which DKIM also passed
}

func parseRspamdLog(text string) (log rspamdLog) {
	log.ready = strings.Contains(text, "full hyperscan database")
	for line := range strings.Lines(text) {
		if strings.Contains(line, "R_SPF_ALLOW") && strings.Contains(line, "DMARC_POLICY_ALLOW") {
			log.authenticated++
			if strings.Contains(line, "R_DKIM_ALLOW") {
				log.signed++
			}
		}
	}
	return log
}

// checkScanned returns an error unless the log shows complete scans of queued messages from variedMessages.
func (log rspamdLog) checkScanned(queued int) error {
	if queued == 0 || log.authenticated < queued || log.signed < queued/3 {
		return fmt.Errorf("rspamd passed SPF and DMARC for %d of %d queued messages, and DKIM for %d; want all, and a third", log.authenticated, queued, log.signed)
	}
	return nil
}

// compareWithRspamd compares the built-in filter with Postfix and Rspamd.
func compareWithRspamd(ctx context.Context, b *bench) error {
	if b.postfixSkipReason != "" {
		return skipError("requires Postfix: " + b.postfixSkipReason)
	}
	if err := requireFiles(rspamdProgram, rspamdConfig); err != nil {
		return err
	}
	a, cleanup, err := b.filteredScenario()
	if err != nil {
		return err
	}
	defer cleanup()
	a.setup.hold = true
	servers := func() []server {
		nameServer := a.setup.settings["filter.lookups.resolver"].([]string)[0]
		return []server{&postfixWithRspamd{postfix: newPostfix(b), nameServer: nameServer, needsCgroup: true}, newBsmtpd(b)}
	}
	rate := measurement{Name: "accept and filter 4 KiB, 64 sessions; Postfix with Rspamd", Unit: "messages/s"}
	cpu := measurement{Name: "CPU time per 1,000 messages, including Rspamd", Unit: "s"}
	err = b.runRoundsWith(ctx, a.setup, servers, func(ctx context.Context, srv server, round int) error {
		// The usual warm-up has too few messages for Rspamd to fill its caches and compile its Lua code.
		if _, err := a.send(ctx, srv.addr(), fullOrQuick(b, 1000, 100)); err != nil {
			return err
		}
		perSecond, seconds, err := a.runRound(ctx, srv, round)
		if p, ok := srv.(*postfixWithRspamd); ok && err == nil {
			err = p.checkScanned(ctx)
		}
		if err == nil {
			rate.add(srv.name(), perSecond)
			cpu.add(srv.name(), seconds)
		}
		return err
	})
	b.measurements = append(b.measurements, rate, cpu)
	return err
}
