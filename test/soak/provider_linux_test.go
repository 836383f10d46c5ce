package soak

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
)

// Addresses of the provider's auxiliary servers, and the RADIUS shared secret.
const (
	nameserver   = "10.77.1.2:53"
	rspamdAddr   = "10.77.1.3:11333"
	clamdAddr    = "10.77.1.3:3310"
	radiusAddr   = "10.77.1.4:1813"
	radiusSecret = "a-secret-of-radius"
)

// provider is the whole simulation: the nodes, auxiliary servers, customers and remote domains.
type provider struct {
	t      testing.TB
	clock  scaledClock
	net    *netns.Network
	nodes  []*node
	dns    *harness.DNSServer
	ledger *ledger

	customers     []*customer
	remoteDomains []*remoteDomain

	mu       sync.Mutex // guards the fields below
	programs map[string]*harness.Process
	argv     map[string][]string
	cleanups []func() // run by close in reverse order
}

// node is a harness.Server with its own network namespace.
type node struct {
	*harness.Server
	id int
	ns *netns.Namespace
}

func (n *node) addr(port int) string { return fmt.Sprintf("%s:%d", n.ns.Addr, port) }

func (n *node) name() string { return fmt.Sprintf("mx%d", n.id) }

// addCleanup registers fn to be called by close.
func (pr *provider) addCleanup(fn func()) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.cleanups = append(pr.cleanups, fn)
}

// startProgram starts an auxiliary server and, unless addr is empty, waits until it listens there.
func (pr *provider) startProgram(name, addr string, argv []string) error {
	p, err := harness.Start(argv)
	if err != nil {
		return err
	}
	pr.mu.Lock()
	pr.programs[name], pr.argv[name] = p, argv
	pr.mu.Unlock()
	if addr == "" {
		return nil
	}
	if err := p.WaitUntil(func() error { return harness.CheckListening(addr) }); err != nil {
		return fmt.Errorf("%s does not start: %w", name, err)
	}
	return nil
}

// close saves the logs and stops everything but the nodes, which the harness has already killed.
func (pr *provider) close() {
	for _, n := range pr.nodes {
		os.WriteFile(filepath.Join(harness.Scratch(), n.name()+".log"), []byte(n.FullLog()), 0o600)
	}
	pr.mu.Lock()
	for name, p := range pr.programs {
		p.Stop(10 * time.Second) // SIGKILL would leave Rspamd's workers running
		os.WriteFile(filepath.Join(harness.Scratch(), name+".log"), []byte(p.Log.String()), 0o600)
	}
	cleanups := pr.cleanups
	pr.mu.Unlock()
	for _, cleanup := range slices.Backward(cleanups) {
		cleanup()
	}
	pr.net.Close()
}

// newProvider starts the provider's servers, the customers and the remote domains.
func newProvider(t testing.TB, clock scaledClock) (*provider, error) {
	pr := &provider{t: t, clock: clock, dns: &harness.DNSServer{}, ledger: &ledger{}, customers: newCustomers(), remoteDomains: newRemoteDomains(),
		programs: map[string]*harness.Process{}, argv: map[string][]string{}}
	var err error
	if pr.net, err = netns.NewNetwork(3, harness.Seed()); err != nil {
		return nil, err
	}
	t.Cleanup(pr.close)
	for _, step := range []struct {
		name string
		fn   func() error
	}{
		{"a name server", pr.startDNS}, {"three nodes", pr.startCluster}, {"the remote servers", pr.startRemoteServers}, {"thirty customers", pr.addCustomers},
		{"Rspamd and clamd", pr.startScanners}, {"FreeRADIUS", pr.startRadius},
	} {
		start := time.Now()
		if err := step.fn(); err != nil {
			return nil, fmt.Errorf("%s: %w", step.name, err)
		}
		logf("%s, %.1f s", step.name, time.Since(start).Seconds())
	}
	return pr, nil
}

// startDNS starts a DNS server and makes it the resolver for all programs in the test's namespaces.
func (pr *provider) startDNS() error {
	c, err := net.ListenPacket("udp", nameserver)
	if err != nil {
		return err
	}
	pr.addCleanup(pr.dns.Serve(c))
	file := filepath.Join(harness.Scratch(), "resolv.conf")
	ip, _, _ := net.SplitHostPort(nameserver)
	if err := os.WriteFile(file, []byte("nameserver "+ip+"\n"), 0o644); err != nil {
		return err
	}
	if err := unix.Mount(file, "/etc/resolv.conf", "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount a private resolv.conf: %w", err)
	}
	records := [][3]string{{"lijnwerk.example", "TXT", `"v=spf1 include:_spf.lijnwerk.example -all"`}, {"_spf.lijnwerk.example", "TXT", `"v=spf1 ip4:10.77.0.0/24 -all"`}}
	for n := 1; n <= 3; n++ {
		mx, addr := fmt.Sprintf("mx%d.lijnwerk.example", n), netns.Addr(n)
		records = append(records, [][3]string{{mx, "A", addr.String()}, {"relay.lijnwerk.example", "A", addr.String()},
			{reverseName(addr), "PTR", mx + "."}, {"lijnwerk.example", "MX", "10 " + mx + "."}}...)
	}
	return addRecords(pr.dns, records)
}

// settings returns a node's configuration, with intervals scaled to the compressed week.
func (pr *provider) settings(n *node, cert, key string) harness.Settings {
	scaled := func(d time.Duration, floor time.Duration) string { return max(pr.clock.toReal(d), floor).String() }
	return harness.Settings{
		"node.name": n.name(), "node.hostname": n.name() + ".lijnwerk.example", "node.data_dir": filepath.Join(harness.Scratch(), n.name()), "node.provider_domains": []string{"lijnwerk.example"},
		"node.cluster.listen": n.addr(2600), "node.low_space.soft_bytes": "300MiB",
		"smtpd.listen": []string{n.addr(25)}, "smtpd.greet_wait_exceptions": []string{"10.77.0.0/24"}, "smtpd.tls_cert": cert, "smtpd.tls_key": key,
		"relay.listen": []string{n.addr(587)}, "relay.public": []string{"relay.lijnwerk.example:587"}, "relay.spf.include": "_spf.lijnwerk.example", "relay.dkim.domain": "lijnwerk.example",
		"filter.trusted_networks": []string{"10.77.0.0/24"}, "filter.rspamd.address": rspamdAddr, "filter.clamd.address": clamdAddr, "filter.lookups.resolver": []string{nameserver},
		// Greylisting is off, because its five-minute delay would be half a simulated day.
		"filter.defaults":     []string{"spam=quarantine", "greylist=off"},
		"login.radius.listen": n.addr(1813), "login.radius.clients": []map[string]string{{"network": "10.77.0.0/16", "secret": radiusSecret}},
		"delivery.resolver": []string{nameserver}, "delivery.own_networks": []string{"10.77.0.0/16"}, "delivery.source_addresses": []string{fmt.Sprint(n.ns.Addr)}, "delivery.connect_timeout": "2s", "delivery.claim_ttl": "1m",
		"spool.retry_interval": scaled(20*time.Minute, time.Second), "spool.sweep_interval": scaled(4*time.Hour, time.Minute), "spool.login_window": scaled(20*time.Minute, time.Second),
		"spool.outbound_retry_min": scaled(5*time.Minute, time.Second), "spool.outbound_retry_max": scaled(4*time.Hour, 5*time.Second), "spool.outbound_queue_lifetime": scaled(24*time.Hour, time.Minute),
		"bounce.delay_warning_time": scaled(4*time.Hour, time.Minute), "bounce.per_sender": 10_000,
		"dnswatch.enabled": false, // the ledger does not track its notifications
		"api.address":      n.addr(8025), "api.mx_hosts": []string{"mx1.lijnwerk.example", "mx2.lijnwerk.example", "mx3.lijnwerk.example"},
		"portal.name": "Lijnwerk mail", "portal.url": "http://" + *portalAddr, "portal.help": "Questions? Call 020 555 01 40.", "portal.help_nl": "Vragen? Bel 020 555 01 40.",
	}
}

// startCluster starts three nodes and joins them into a cluster.
func (pr *provider) startCluster() error {
	cert, key, err := harness.WriteSelfSignedCert(harness.Scratch(), "relay.lijnwerk.example", "mx1.lijnwerk.example", "mx2.lijnwerk.example", "mx3.lijnwerk.example")
	if err != nil {
		return err
	}
	for i := 1; i <= 3; i++ {
		n := &node{id: i, ns: pr.net.Namespace(i)}
		n.Server = harness.NewServer(pr.t, pr.settings(n, cert, key))
		n.Spawn, n.Ready, n.ExpectFaults = n.ns.Start, n.CheckSMTP, true
		pr.nodes = append(pr.nodes, n)
		if i == 1 {
			n.InitCluster()
		} else {
			n.JoinVia(pr.nodes[0].Server)
		}
		n.Start()
	}
	return nil
}

// startRemoteServers starts the servers of the remote domains and the sink at sinkAddr.
func (pr *provider) startRemoteServers() error {
	for _, d := range pr.remoteDomains {
		if err := d.publish(pr.dns); err != nil {
			return err
		}
		if !d.hasServer() {
			pr.net.SetOffline(d.addr, true)
			continue
		}
		if err := pr.serve(d.addr.String()+":25", d.newServer(pr.ledger).handle); err != nil {
			return err
		}
	}
	sink := &fakeServer{}
	sink.Extensions = []string{"PIPELINING", "8BITMIME"}
	sink.OnMessage = func(m harness.ReceivedMessage) { recordMessage(pr.ledger, m) }
	return pr.serve(sinkAddr, sink.handle)
}

func (pr *provider) serve(addr string, handle func(net.Conn)) error {
	l, err := listen(addr, handle)
	if err == nil {
		pr.addCleanup(func() { l.Close() })
	}
	return err
}
