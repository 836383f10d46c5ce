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

// Where the provider's other servers are.
const (
	nameserver = "10.77.1.2:53"
	rspamdAddr = "10.77.1.3:11333"
	clamdAddr  = "10.77.1.3:3310"
	radiusAddr = "10.77.1.4:1813"
	secret     = "a-secret-of-radius"
)

// house is the provider: its nodes and the servers beside them.
type house struct {
	t     testing.TB
	pace  pace
	net   *netns.Network
	nodes []*node
	names *harness.DNSServer
	book  *book

	customers []*customer
	places    []*place

	mu       sync.Mutex // guards what is below
	programs map[string]*harness.Process
	argv     map[string][]string
	ends     []func() // in the order in which they were begun
}

// node is a harness.Server with its own network namespace.
type node struct {
	*harness.Server
	n    int
	room *netns.Room
}

func (n *node) addr(port int) string { return fmt.Sprintf("%s:%d", n.room.Addr, port) }

func (n *node) name() string { return fmt.Sprintf("mx%d", n.n) }

// last remembers what is to be done when the box ends.
func (h *house) last(do func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ends = append(h.ends, do)
}

// program starts one of the servers beside the nodes and waits until it listens.
func (h *house) program(name, addr string, argv []string) error {
	p, err := harness.Start(argv)
	if err != nil {
		return err
	}
	h.mu.Lock()
	h.programs[name], h.argv[name] = p, argv
	h.mu.Unlock()
	if addr == "" {
		return nil
	}
	if err := p.WaitUntil(func() error { return harness.CheckListening(addr) }); err != nil {
		return fmt.Errorf("%s does not start: %w", name, err)
	}
	return nil
}

// close ends everything but the nodes, which the harness has already killed.
func (h *house) close() {
	for _, n := range h.nodes {
		os.WriteFile(filepath.Join(harness.Scratch(), n.name()+".log"), []byte(n.FullLog()), 0o600)
	}
	h.mu.Lock()
	for name, p := range h.programs {
		p.Stop(10 * time.Second) // killed, Rspamd would leave its workers behind
		os.WriteFile(filepath.Join(harness.Scratch(), name+".log"), []byte(p.Log.String()), 0o600)
	}
	ends := h.ends
	h.mu.Unlock()
	for _, end := range slices.Backward(ends) {
		end()
	}
	h.net.Close()
}

// build makes the whole house with its customers.
func build(t testing.TB, p pace) (*house, error) {
	h := &house{t: t, pace: p, names: &harness.DNSServer{}, book: &book{}, customers: customers(), places: places(),
		programs: map[string]*harness.Process{}, argv: map[string][]string{}}
	var err error
	if h.net, err = netns.NewNetwork(3, harness.Seed()); err != nil {
		return nil, err
	}
	t.Cleanup(h.close)
	for _, step := range []struct {
		what string
		do   func() error
	}{
		{"a name server", h.resolver}, {"three nodes", h.cluster}, {"the world's servers", h.world}, {"thirty customers", h.move},
		{"Rspamd and clamd", h.startEngines}, {"FreeRADIUS", h.startRadius},
	} {
		began := time.Now()
		if err := step.do(); err != nil {
			return nil, fmt.Errorf("%s: %w", step.what, err)
		}
		say("%s, %.1f s", step.what, time.Since(began).Seconds())
	}
	return h, nil
}

// resolver lets all programs in the box ask its own name server.
func (h *house) resolver() error {
	c, err := net.ListenPacket("udp", nameserver)
	if err != nil {
		return err
	}
	h.last(h.names.Serve(c))
	file := filepath.Join(harness.Scratch(), "resolv.conf")
	ip, _, _ := net.SplitHostPort(nameserver)
	if err := os.WriteFile(file, []byte("nameserver "+ip+"\n"), 0o644); err != nil {
		return err
	}
	if err := unix.Mount(file, "/etc/resolv.conf", "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("a resolv.conf of the box's own: %w", err)
	}
	own := [][3]string{{"lijnwerk.example", "TXT", `"v=spf1 include:_spf.lijnwerk.example -all"`}, {"_spf.lijnwerk.example", "TXT", `"v=spf1 ip4:10.77.0.0/24 -all"`}}
	for n := 1; n <= 3; n++ {
		mx, addr := fmt.Sprintf("mx%d.lijnwerk.example", n), netns.Addr(n)
		own = append(own, [][3]string{{mx, "A", addr.String()}, {"relay.lijnwerk.example", "A", addr.String()},
			{reverse(addr), "PTR", mx + "."}, {"lijnwerk.example", "MX", "10 " + mx + "."}}...)
	}
	return add(h.names, own)
}

// settings are those of a provider, with times that fit into a short week.
func (h *house) settings(n *node, cert, key string) harness.Settings {
	short := func(d time.Duration, least time.Duration) string { return max(h.pace.short(d), least).String() }
	return harness.Settings{
		"node.name": n.name(), "node.hostname": n.name() + ".lijnwerk.example", "node.data_dir": filepath.Join(harness.Scratch(), n.name()), "node.provider_domains": []string{"lijnwerk.example"},
		"node.cluster.listen": n.addr(2600), "node.low_space.soft_bytes": "300MiB",
		"smtpd.listen": []string{n.addr(25)}, "smtpd.greet_skip": []string{"10.77.0.0/24"}, "smtpd.tls_cert": cert, "smtpd.tls_key": key,
		"relay.listen": []string{n.addr(587)}, "relay.public": []string{"relay.lijnwerk.example:587"}, "relay.spf.include": "_spf.lijnwerk.example", "relay.sign.domain": "lijnwerk.example",
		"filter.trusted": []string{"10.77.0.0/24"}, "filter.rspamd.address": rspamdAddr, "filter.clamd.address": clamdAddr, "filter.ask.resolver": []string{nameserver},
		// Greylisting asks senders to come again in five minutes: that is half a day here.
		"filter.defaults":     []string{"spam=quarantine", "greylist=off"},
		"login.radius.listen": n.addr(1813), "login.radius.clients": []map[string]string{{"network": "10.77.0.0/16", "secret": secret}},
		"delivery.resolver": []string{nameserver}, "delivery.own_networks": []string{"10.77.0.0/16"}, "delivery.source_addresses": []string{fmt.Sprint(n.room.Addr)}, "delivery.connect_timeout": "2s", "delivery.claim_life": "1m",
		"spool.retry": short(20*time.Minute, time.Second), "spool.sweep": short(4*time.Hour, time.Minute), "spool.login_window": short(20*time.Minute, time.Second),
		"spool.out_retry_first": short(5*time.Minute, time.Second), "spool.out_retry_max": short(4*time.Hour, 5*time.Second), "spool.out_life": short(24*time.Hour, time.Minute),
		"bounce.delay_after": short(4*time.Hour, time.Minute), "bounce.per_sender": 10_000,
		"dnswatch.enabled": false, // its letters would be in nobody's ledger
		"api.address":      n.addr(8025), "api.mx_hosts": []string{"mx1.lijnwerk.example", "mx2.lijnwerk.example", "mx3.lijnwerk.example"},
		"portal.name": "Lijnwerk mail", "portal.url": "http://" + *pages, "portal.help": "Questions? Call 020 555 01 40.", "portal.help_nl": "Vragen? Bel 020 555 01 40.",
	}
}

// cluster starts the nodes.
func (h *house) cluster() error {
	cert, key, err := harness.WriteSelfSignedCert(harness.Scratch(), "relay.lijnwerk.example", "mx1.lijnwerk.example", "mx2.lijnwerk.example", "mx3.lijnwerk.example")
	if err != nil {
		return err
	}
	for i := 1; i <= 3; i++ {
		n := &node{n: i, room: h.net.Room(i)}
		n.Server = harness.NewServer(h.t, h.settings(n, cert, key))
		n.Spawn, n.Ready, n.ExpectFaults = n.room.Start, n.CheckSMTP, true
		h.nodes = append(h.nodes, n)
		if i == 1 {
			n.InitCluster()
		} else {
			n.JoinVia(h.nodes[0].Server)
		}
		n.Start()
	}
	return nil
}

// world starts the servers of all places.
func (h *house) world() error {
	for _, p := range h.places {
		if err := p.publish(h.names); err != nil {
			return err
		}
		if !p.writes() {
			h.net.Dark(p.addr, true)
			continue
		}
		if err := h.serve(p.addr.String()+":25", p.receiver(h.book).hold); err != nil {
			return err
		}
	}
	users := &played{}
	users.Extensions = []string{"PIPELINING", "8BITMIME"}
	users.OnMessage = func(m harness.ReceivedMessage) { enter(h.book, m) }
	return h.serve(sink, users.hold)
}

func (h *house) serve(addr string, hold func(net.Conn)) error {
	l, err := listen(addr, hold)
	if err == nil {
		h.last(func() { l.Close() })
	}
	return err
}
