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

// namesFresh is how long a change of the two files may go unseen.
const namesFresh = 5 * time.Second

// names are the machine's own files about names. They are read again when they change.
type names struct {
	conf, hosts string // their paths

	mu     sync.Mutex // guards what follows
	looked time.Time
	stamp  [2]stamp
	set    dns.ClientConfig
	own    map[string][]netip.Addr
}

type stamp struct {
	at   time.Time
	size int64
}

func stampOf(path string) stamp {
	info, err := os.Stat(path)
	if err != nil {
		return stamp{}
	}
	return stamp{info.ModTime(), info.Size()}
}

// refresh reads what has changed; n.mu is held.
func (n *names) refresh() {
	if n.own != nil && time.Since(n.looked) < namesFresh {
		return
	}
	now := [2]stamp{stampOf(n.conf), stampOf(n.hosts)}
	// A file that has moved out of sight is not an empty one.
	if n.own == nil || now[0] != n.stamp[0] && !hidden(n.conf) {
		n.set = readConf(n.conf)
	}
	if n.own == nil || now[1] != n.stamp[1] && !hidden(n.hosts) {
		n.own = readHosts(n.hosts)
	}
	n.stamp, n.looked = now, time.Now()
}

// config gives the name servers, at least one, with their timeout in seconds.
func (n *names) config() dns.ClientConfig {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refresh()
	return n.set
}

// known gives the addresses of a name that no server is asked for.
func (n *names) known(name string) []netip.Addr {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refresh()
	if list := n.own[name]; len(list) > 0 {
		return append([]netip.Addr(nil), list...)
	}
	if name == "localhost" || strings.HasSuffix(name, ".localhost") { // RFC 6761 section 6.3
		return []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}
	}
	return nil
}

func readConf(path string) dns.ClientConfig {
	set := &dns.ClientConfig{Timeout: 5, Attempts: 2}
	if b, err := os.ReadFile(path); err == nil {
		if c, err := dns.ClientConfigFromReader(bytes.NewReader(b)); err == nil {
			set = c
		}
	}
	if len(set.Servers) == 0 { // resolv.conf(5)
		set.Servers = []string{"127.0.0.1", "::1"}
	}
	set.Timeout, set.Attempts = min(max(set.Timeout, 1), 30), min(max(set.Attempts, 1), 5)
	return *set
}

func readHosts(path string) map[string][]netip.Addr {
	own := map[string][]netip.Addr{}
	b, _ := os.ReadFile(path)
	for line := range strings.Lines(string(b)) {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}
		a, err := netip.ParseAddr(words[0])
		if err != nil {
			continue
		}
		for _, name := range words[1:] {
			name = strings.ToLower(strings.TrimSuffix(name, "."))
			own[name] = append(own[name], a)
		}
	}
	return own
}
