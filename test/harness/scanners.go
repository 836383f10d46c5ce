package harness

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
)

// Rspamd describes a configuration of Debian's Rspamd that uses no external services.
type Rspamd struct {
	CacheDir   string // directory for compiled patterns, which take almost a minute to build at first start
	Nameserver string // IP:PORT
	ScanAddr   string // bind_socket of the normal worker: "/run/scan.sock mode=0666" or "IP:PORT"
	MilterAddr string // bind_socket of the milter; empty disables it
	Redis      string // socket path or IP:PORT; empty to run without Redis

	Files map[string]string // additional configuration files, by names such as "local.d/settings.conf"
}

// Write writes the configuration under dir and returns the command line that starts Rspamd.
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
	maps.Copy(files, r.Files)
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, "conf", name), []byte(text), 0o644); err != nil {
			return nil, err
		}
	}
	return []string{binary, "-f", "-i", "-c", "/etc/rspamd/rspamd.conf",
		"--var", "DBDIR=" + dir + "/db", "--var", "RUNDIR=" + dir + "/run", "--var", "LOGDIR=" + dir + "/log", "--var", "LOCAL_CONFDIR=" + dir + "/conf"}, nil
}

// WriteClamdConfig writes a clamd configuration under dir and returns the path of its file. The only virus
// signature is that of the EICAR test file. listen and extra are configuration lines.
func WriteClamdConfig(dir, listen string, extra ...string) (config string, err error) {
	for _, d := range []string{dir + "/signatures", dir + "/tmp"} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return "", err
		}
	}
	// The format is MD5:size:name. clamd does not detect EICAR without a signature.
	if err := os.WriteFile(dir+"/signatures/own.hdb", []byte("44d88612fea8a8f36de82e1278abb02f:68:Test.Eicar\n"), 0o644); err != nil {
		return "", err
	}
	lines := append([]string{"Foreground yes", "LogFile " + dir + "/log", "TemporaryDirectory " + dir + "/tmp", "DatabaseDirectory " + dir + "/signatures",
		listen, "AlertExceedsMax yes", "PhishingScanURLs no", "SelfCheck 0"}, extra...)
	config = dir + "/clamd.conf"
	return config, os.WriteFile(config, []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}

// EICAR is the standard antivirus test file. It is split in two so that scanners do not flag this source file.
const EICAR = `X5O!P%@AP[4\PZX54(P^)7CC)7}$` + `EICAR-STANDARD-ANTIVIRUS-TEST-FILE!$H+H*`

// GTUBE is the standard test string that spam filters classify as spam.
const GTUBE = "XJS*C4JDBQADN1.NSBN3*2IDNEN*" + "GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X"
