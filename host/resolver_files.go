package host

import (
	"bytes"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

// resolvConf and hostsFile are the system's resolver configuration files.
const resolvConf, hostsFile = "/etc/resolv.conf", "/etc/hosts"

// resolverFilesPollInterval is the minimum time between checks of resolv.conf and the hosts file.
const resolverFilesPollInterval = 5 * time.Second

// resolverFiles caches the contents of resolv.conf and the hosts file, and rereads them when they change.
type resolverFiles struct {
	confPath, hostsPath string

	mu        sync.Mutex // guards the fields below
	checkedAt time.Time
	stamps    [2]fileStamp
	conf      dns.ClientConfig
	hosts     map[string][]netip.Addr
}

// fileStamp is the metadata used to detect that a file has changed.
type fileStamp struct {
	modTime time.Time
	size    int64
}

func statStamp(path string) fileStamp {
	info, err := os.Stat(path)
	if err != nil {
		return fileStamp{}
	}
	return fileStamp{info.ModTime(), info.Size()}
}

// refresh rereads the files that have changed. The caller must hold f.mu.
func (f *resolverFiles) refresh() {
	if f.hosts != nil && time.Since(f.checkedAt) < resolverFilesPollInterval {
		return
	}
	stamps := [2]fileStamp{statStamp(f.confPath), statStamp(f.hostsPath)}
	// If a file now links to a path outside the sandbox, keep its old contents instead of treating it as empty.
	if f.hosts == nil || stamps[0] != f.stamps[0] && !isOutsideSandbox(f.confPath) {
		f.conf = readResolvConf(f.confPath)
	}
	if f.hosts == nil || stamps[1] != f.stamps[1] && !isOutsideSandbox(f.hostsPath) {
		f.hosts = readHosts(f.hostsPath)
	}
	f.stamps, f.checkedAt = stamps, time.Now()
}

// config returns the resolver configuration. It has at least one server, and its timeout is in seconds.
func (f *resolverFiles) config() dns.ClientConfig {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refresh()
	return f.conf
}

// lookupHost returns the addresses of a localhost name or a name in the hosts file, and nil for other names.
func (f *resolverFiles) lookupHost(name string) []netip.Addr {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refresh()
	if list := f.hosts[name]; len(list) > 0 {
		return append([]netip.Addr(nil), list...)
	}
	if name == "localhost" || strings.HasSuffix(name, ".localhost") { // RFC 6761 section 6.3
		return []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}
	}
	return nil
}

func readResolvConf(path string) dns.ClientConfig {
	conf := &dns.ClientConfig{Timeout: 5, Attempts: 2}
	if b, err := os.ReadFile(path); err == nil {
		if c, err := dns.ClientConfigFromReader(bytes.NewReader(b)); err == nil {
			conf = c
		}
	}
	if len(conf.Servers) == 0 { // the default in resolv.conf(5)
		conf.Servers = []string{"127.0.0.1", "::1"}
	}
	conf.Timeout, conf.Attempts = min(max(conf.Timeout, 1), 30), min(max(conf.Attempts, 1), 5)
	return *conf
}

func readHosts(path string) map[string][]netip.Addr {
	hosts := map[string][]netip.Addr{}
	b, _ := os.ReadFile(path)
	for line := range strings.Lines(string(b)) {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		a, err := netip.ParseAddr(fields[0])
		if err != nil {
			continue
		}
		for _, name := range fields[1:] {
			name = strings.ToLower(strings.TrimSuffix(name, "."))
			hosts[name] = append(hosts[name], a)
		}
	}
	return hosts
}
