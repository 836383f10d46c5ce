package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// remoteDomains simulates the destinations of outbound mail: d0.world.example, d1.world.example and so on. Each
// live domain has its own mail server on loopback.
type remoteDomains struct {
	live, dead int // numbers of reachable and unresponsive domains; the latter are numbered last
	port       string
	servers    *remoteServers
	dns        *nameServer
	blackHole  *blackHole
}

// deadAddress is the IP address of the unresponsive domains. Connections to it time out.
const deadAddress = "127.2.0.1"

func startRemoteDomains(live, dead int) (_ *remoteDomains, err error) {
	r := &remoteDomains{live: live, dead: dead}
	defer func() {
		if err != nil {
			r.close()
		}
	}()
	addr, err := freeAddrOn(deadAddress)
	if err != nil {
		return nil, err
	}
	if _, r.port, err = net.SplitHostPort(addr); err != nil {
		return nil, err
	}
	if r.blackHole, err = openBlackHole(addr); err != nil {
		return nil, err
	}
	if r.servers, err = startRemoteServers(live, r.port); err != nil {
		return nil, err
	}
	r.dns, err = newNameServer(r.lookup)
	return r, err
}

func (r *remoteDomains) close() {
	if r.servers != nil {
		r.servers.close()
	}
	if r.blackHole != nil {
		r.blackHole.close()
	}
	if r.dns != nil {
		r.dns.close()
	}
}

// lookup returns the MX or A record for a query about a remote domain, or nil. The MX host of dN is mx.dN.
func (r *remoteDomains) lookup(q dnsmessage.Question) dnsmessage.ResourceBody {
	name := strings.ToLower(q.Name.String())
	domain, isMX := strings.CutPrefix(name, "mx.")
	number, inZone := strings.CutSuffix(domain, ".world.example.")
	i, err := strconv.Atoi(strings.TrimPrefix(number, "d"))
	switch {
	case !inZone || err != nil:
	case q.Type == dnsmessage.TypeMX && !isMX:
		return &dnsmessage.MXResource{Pref: 10, MX: dnsmessage.MustNewName("mx." + name)}
	case q.Type == dnsmessage.TypeA && isMX && i < r.live:
		return &dnsmessage.AResource{A: netip.MustParseAddr(remoteServerIP(i)).As4()}
	case q.Type == dnsmessage.TypeA && isMX:
		return &dnsmessage.AResource{A: netip.MustParseAddr(deadAddress).As4()}
	}
	return nil
}

// recipient returns the recipient of message i. Live and dead domains alternate.
func (r *remoteDomains) recipient(i int) string {
	if i %= r.live + r.dead; r.dead > 0 {
		i = i/2 + i%2*r.live
	}
	return fmt.Sprintf("user@d%d.world.example", i)
}

// maxSendingLimit is the highest sending limit that can be configured. Unlike 0 (unlimited), it makes bsmtpd count
// the messages.
const maxSendingLimit = 50_000

// setup returns a server configuration in which the default customer relays to the remote domains. limit is the
// sending limit in messages per 5 minutes, or 0 for none.
func (r *remoteDomains) setup(limit int) serverConfig {
	var table strings.Builder
	for i := range r.live {
		fmt.Fprintf(&table, "d%d.world.example smtp:[%s]:%s\n", i, remoteServerIP(i), r.port)
	}
	return serverConfig{outbound: true, transports: table.String(),
		settings: map[string]any{"delivery.own_networks": []string{"127.0.0.0/8"}, "delivery.outbound_port": r.port, "delivery.resolver": []string{r.dns.addr()}, "filter.lookups.resolver": []string{r.dns.addr()},
			"relay.plans.free.messages": limit, "relay.plans.free.messages_unknown": limit, "relay.reputation.burst_min_recipients": 1_000_000}}
}

// send relays n messages through srv and returns the time until all messages for live domains have arrived.
func (r *remoteDomains) send(ctx context.Context, srv server, n int) (time.Duration, error) {
	before, _ := r.servers.received()
	want := before + n*r.live/(r.live+r.dead)
	f := bulkSender{addrs: []string{srv.addr()}, connections: 64, size: 4096, to: r.recipient}
	start := time.Now()
	if err := f.send(ctx, 0, n, nil); err != nil {
		return 0, err
	}
	err := waitUntil(ctx, 10*time.Millisecond, fmt.Sprintf("%d messages have arrived", want), func() (bool, error) {
		received, _ := r.servers.received()
		return received >= want, nil
	})
	_, last := r.servers.received()
	return last.Sub(start), err
}

// relayTo returns a scenario that relays mail to the given number of domains. It measures from the first inbound
// connection until the last message reaches its destination.
func relayTo(destinations int) func(context.Context, *bench) error {
	return func(ctx context.Context, b *bench) error {
		r, err := startRemoteDomains(destinations, 0)
		if err != nil {
			return err
		}
		defer r.close()
		counts := map[string]int{"postfix": fullOrQuick(b, 5_000, 300), "bsmtpd": fullOrQuick(b, 30_000, 2000)} // a few seconds per server
		rate := measurement{Name: fmt.Sprintf("relay 4 KiB, 64 sessions, destinations: %d", destinations), Unit: "messages/s", Target: target{TimesPostfix: 4}}
		cpu := measurement{Name: "CPU time per 1,000 messages", Unit: "s"}
		err = b.runRounds(ctx, r.setup(maxSendingLimit), func(ctx context.Context, srv server, round int) error {
			if _, err := r.send(ctx, srv, 500); err != nil { // warm up
				return err
			}
			n := counts[srv.name()]
			before, err := srv.group().cpu()
			if err != nil {
				return err
			}
			waitProfile := b.profile(srv, round, b.roundDuration())
			elapsed, err := r.send(ctx, srv, n)
			if err != nil {
				return err
			}
			rate.add(srv.name(), float64(n)/elapsed.Seconds())
			after, err := srv.group().cpu()
			cpu.add(srv.name(), (after-before).Seconds()/float64(n)*1000)
			waitProfile()
			return err
		})
		b.measurements = append(b.measurements, rate, cpu)
		return err
	}
}

// relayHalfDead compares the delivery time to reachable domains with and without an equal number of unresponsive
// domains.
func relayHalfDead(ctx context.Context, b *bench) error {
	live := fullOrQuick(b, 5_000, 200)
	name := formatNumber(float64(live))
	baseline := measurement{Name: "time to deliver all mail to " + name + " reachable destinations", Unit: "s"}
	withDead := measurement{Name: "delivery time with " + name + " additional unresponsive destinations", Unit: "s"}
	slowdown := measurement{Name: "slowdown factor", Target: target{AtMost: 2}}
	peak := measurement{Name: "peak memory with unresponsive destinations, RSS", Unit: "MiB"}
	for round := range b.rounds {
		var elapsed [2]float64
		for i, dead := range []int{0, live} {
			r, err := startRemoteDomains(live, dead)
			if err != nil {
				return err
			}
			srv := newBsmtpd(b)
			err = b.withServer(ctx, srv, r.setup(0), func() error {
				memory := watchMemory(srv.group(), 500*time.Millisecond)
				defer memory()
				waitProfile := b.profile(srv, round+1-i, b.roundDuration())
				d, err := r.send(ctx, srv, 10*(live+dead))
				waitProfile()
				if elapsed[i] = d.Seconds(); dead > 0 {
					peak.add("bsmtpd", mib(memory().rss))
				}
				return err
			})
			r.close()
			if err != nil {
				return err
			}
		}
		baseline.add("bsmtpd", elapsed[0])
		withDead.add("bsmtpd", elapsed[1])
		slowdown.add("bsmtpd", elapsed[1]/elapsed[0])
	}
	b.measurements = append(b.measurements, baseline, withDead, slowdown, peak)
	return nil
}
