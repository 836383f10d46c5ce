package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Rspamd is a configuration for Debian's Rspamd that asks nobody in the world.
type Rspamd struct {
	CacheDir   string // folder that keeps its compiled patterns: the first start takes the better part of a minute
	Nameserver string // IP:PORT
	ScanAddr   string // where its normal worker listens, as Rspamd writes it: "/run/scan.sock mode=0666" or "IP:PORT"
	MilterAddr string // likewise for its milter; empty: there is none
	Redis      string // socket or IP:PORT; empty: it has no memory
}

// Write writes it into dir and gives the command that starts it.
func (r Rspamd) Write(dir, binary string) (argv []string, err error) {
	for _, d := range []string{r.CacheDir, dir + "/db", dir + "/run", dir + "/log", dir + "/conf/local.d", dir + "/conf/override.d"} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return nil, err
		}
	}
	files := map[string]string{
		"override.d/options.inc":           fmt.Sprintf("hs_cache_dir = %q; dns { nameserver = [%q]; }", r.CacheDir, r.Nameserver),
		"override.d/logging.inc":           `level = "notice";`,
		"override.d/worker-normal.inc":     fmt.Sprintf("count = 2; bind_socket = %q;", r.ScanAddr),
		"override.d/worker-controller.inc": fmt.Sprintf("bind_socket = \"%s/run/control.sock mode=0600\";", dir),
		"override.d/worker-proxy.inc":      "enabled = false;",
	}
	if r.MilterAddr != "" {
		files["override.d/worker-proxy.inc"] = fmt.Sprintf("bind_socket = %q; upstream \"local\" { default = yes; self_scan = yes; }", r.MilterAddr)
	}
	if r.Redis != "" {
		files["override.d/redis.conf"] = fmt.Sprintf("servers = %q;", r.Redis)
	}
	for _, module := range []string{"fuzzy_check", "rbl", "rspamd_update"} {
		files["local.d/"+module+".conf"] = "enabled = false;"
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, "conf", name), []byte(text), 0o644); err != nil {
			return nil, err
		}
	}
	return []string{binary, "-f", "-i", "-c", "/etc/rspamd/rspamd.conf",
		"--var", "DBDIR=" + dir + "/db", "--var", "RUNDIR=" + dir + "/run", "--var", "LOGDIR=" + dir + "/log", "--var", "LOCAL_CONFDIR=" + dir + "/conf"}, nil
}

// WriteClamdConfig writes a configuration of clamd into dir that knows no virus but the test file of EICAR, and
// gives its name. listen and more are lines of it.
func WriteClamdConfig(dir, listen string, extra ...string) (config string, err error) {
	for _, d := range []string{dir + "/signatures", dir + "/tmp"} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return "", err
		}
	}
	// By its digest, size and name; without a signature clamd does not know it.
	if err := os.WriteFile(dir+"/signatures/own.hdb", []byte("44d88612fea8a8f36de82e1278abb02f:68:Test.Eicar\n"), 0o644); err != nil {
		return "", err
	}
	lines := append([]string{"Foreground yes", "LogFile " + dir + "/log", "TemporaryDirectory " + dir + "/tmp", "DatabaseDirectory " + dir + "/signatures",
		listen, "AlertExceedsMax yes", "PhishingScanURLs no", "SelfCheck 0"}, extra...)
	config = dir + "/clamd.conf"
	return config, os.WriteFile(config, []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}

// EICAR is the file that every virus scanner finds. In one piece it would be found here, too.
const EICAR = `X5O!P%@AP[4\PZX54(P^)7CC)7}$` + `EICAR-STANDARD-ANTIVIRUS-TEST-FILE!$H+H*`

// GTUBE is the text that every spam filter takes for spam.
const GTUBE = "XJS*C4JDBQADN1.NSBN3*2IDNEN*" + "GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X"
