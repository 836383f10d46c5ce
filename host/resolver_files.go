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

// The machine's own files about names.
const resolvConf, hostsFile = "/etc/resolv.conf", "/etc/hosts"

// resolverFilesPollInterval is how long a change of the two files may go unseen.
const resolverFilesPollInterval = 5 * time.Second

// resolverFiles are the machine's own files about names. They are read again when they change.
type resolverFiles struct {
	confPath, hostsPath string // their paths

	mu        sync.Mutex // guards what follows
	checkedAt time.Time
	stamps    [2]fileStamp
	conf      dns.ClientConfig
	hosts     map[string][]netip.Addr
}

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

// refresh reads what has changed; n.mu is held.
func (f *resolverFiles) refresh() {
	if f.hosts != nil && time.Since(f.checkedAt) < resolverFilesPollInterval {
		return
	}
	stamps := [2]fileStamp{statStamp(f.confPath), statStamp(f.hostsPath)}
	// A file that has moved out of sight is not an empty one.
	if f.hosts == nil || stamps[0] != f.stamps[0] && !isOutsideSandbox(f.confPath) {
		f.conf = readResolvConf(f.confPath)
	}
	if f.hosts == nil || stamps[1] != f.stamps[1] && !isOutsideSandbox(f.hostsPath) {
		f.hosts = readHosts(f.hostsPath)
	}
	f.stamps, f.checkedAt = stamps, time.Now()
}

// config gives the name servers, at least one, with their timeout in seconds.
func (f *resolverFiles) config() dns.ClientConfig {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refresh()
	return f.conf
}

// lookupHost gives the addresses of a name that no server is asked for.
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
	if len(conf.Servers) == 0 { // resolv.conf(5)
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
