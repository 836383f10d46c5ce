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

// world is destinations to which a customer sends: domains d0.world.example and so on, each with a
// mail server of its own on loopback.
type world struct {
	live, dead int // the dead ones come last
	port       string
	receivers  *receivers
	names      *nameServer
	hole       *blackHole
}

// deadAddress answers nothing.
const deadAddress = "127.2.0.1"

func openWorld(live, dead int) (_ *world, err error) {
	w := &world{live: live, dead: dead}
	defer func() {
		if err != nil {
			w.close()
		}
	}()
	addr, err := freeAddrOf(deadAddress)
	if err != nil {
		return nil, err
	}
	if _, w.port, err = net.SplitHostPort(addr); err != nil {
		return nil, err
	}
	if w.hole, err = openBlackHole(addr); err != nil {
		return nil, err
	}
	if w.receivers, err = openReceivers(live, w.port); err != nil {
		return nil, err
	}
	w.names, err = newNameServer(w.record)
	return w, err
}

func (w *world) close() {
	if w.receivers != nil {
		w.receivers.close()
	}
	if w.hole != nil {
		w.hole.close()
	}
	if w.names != nil {
		w.names.close()
	}
}

// record is what the name server says of the destinations: the servers of dN are mx.dN.
func (w *world) record(q dnsmessage.Question) dnsmessage.ResourceBody {
	name := strings.ToLower(q.Name.String())
	domain, host := strings.CutPrefix(name, "mx.")
	number, ours := strings.CutSuffix(domain, ".world.example.")
	i, err := strconv.Atoi(strings.TrimPrefix(number, "d"))
	switch {
	case !ours || err != nil:
	case q.Type == dnsmessage.TypeMX && !host:
		return &dnsmessage.MXResource{Pref: 10, MX: dnsmessage.MustNewName("mx." + name)}
	case q.Type == dnsmessage.TypeA && host && i < w.live:
		return &dnsmessage.AResource{A: netip.MustParseAddr(receiverAddress(i)).As4()}
	case q.Type == dnsmessage.TypeA && host:
		return &dnsmessage.AResource{A: netip.MustParseAddr(deadAddress).As4()}
	}
	return nil
}

// recipient of message i. Live and dead destinations take turns.
func (w *world) recipient(i int) string {
	if i %= w.live + w.dead; w.dead > 0 {
		i = i/2 + i%2*w.live
	}
	return fmt.Sprintf("user@d%d.world.example", i)
}

// counted is the greatest limit that is counted; 0: none is.
const counted = 50_000

// setup is a server whose customer sends there, so many messages in 5 minutes.
func (w *world) setup(most int) setup {
	var table strings.Builder
	for i := range w.live {
		fmt.Fprintf(&table, "d%d.world.example smtp:[%s]:%s\n", i, receiverAddress(i), w.port)
	}
	return setup{relays: true, transports: table.String(),
		settings: map[string]any{"delivery.own_networks": []string{"127.0.0.0/8"}, "delivery.out_port": w.port, "delivery.resolver": []string{w.names.addr()}, "filter.ask.resolver": []string{w.names.addr()},
			"relay.plans.free.messages": most, "relay.plans.free.messages_unknown": most, "relay.trust.burst_least": 1_000_000}}
}

// send brings messages, and gives the time from the beginning until all for live destinations have
// come.
func (w *world) send(ctx context.Context, srv server, n int) (time.Duration, error) {
	before, _ := w.receivers.got()
	want := before + n*w.live/(w.live+w.dead)
	f := fill{addrs: []string{srv.addr()}, connections: 64, length: 4096, to: w.recipient}
	began := time.Now()
	if err := f.bring(ctx, 0, n, nil); err != nil {
		return 0, err
	}
	err := until(ctx, 10*time.Millisecond, fmt.Sprintf("%d messages have arrived", want), func() (bool, error) {
		now, _ := w.receivers.got()
		return now >= want, nil
	})
	_, last := w.receivers.got()
	return last.Sub(began), err
}

// relayTo measures from the first connection of the load to the last message at its server.
func relayTo(destinations int) func(context.Context, *bench) error {
	return func(ctx context.Context, b *bench) error {
		w, err := openWorld(destinations, 0)
		if err != nil {
			return err
		}
		defer w.close()
		counts := map[string]int{"postfix": size(b, 5_000, 300), "bsmtpd": size(b, 30_000, 2000)} // some seconds each
		speed := figure{Name: fmt.Sprintf("relay 4 KiB, 64 sessions, destinations: %d", destinations), Unit: "messages/s", Target: target{TimesPostfix: 4}}
		cpu := figure{Name: "CPU time per 1,000 messages", Unit: "s"}
		err = b.turns(ctx, w.setup(counted), func(ctx context.Context, srv server, round int) error {
			if _, err := w.send(ctx, srv, 500); err != nil { // to warm up
				return err
			}
			n := counts[srv.name()]
			before, err := srv.group().cpu()
			if err != nil {
				return err
			}
			profiled := b.profile(srv, round, b.length())
			took, err := w.send(ctx, srv, n)
			if err != nil {
				return err
			}
			speed.add(srv.name(), float64(n)/took.Seconds())
			after, err := srv.group().cpu()
			cpu.add(srv.name(), (after-before).Seconds()/float64(n)*1000)
			profiled()
			return err
		})
		b.figures = append(b.figures, speed, cpu)
		return err
	}
}

// halfDead compares a world in which half of the destinations never answer with one without them.
func halfDead(ctx context.Context, b *bench) error {
	live := size(b, 5_000, 200)
	name := number(float64(live))
	alone := figure{Name: "time to deliver all mail to " + name + " reachable destinations", Unit: "s"}
	beside := figure{Name: "delivery time with " + name + " additional unresponsive destinations", Unit: "s"}
	times := figure{Name: "slowdown factor", Target: target{AtMost: 2}}
	most := figure{Name: "peak memory with unresponsive destinations, RSS", Unit: "MiB"}
	for round := range size(b, rounds, 1) {
		var took [2]float64
		for i, dead := range []int{0, live} {
			w, err := openWorld(live, dead)
			if err != nil {
				return err
			}
			srv := newBsmtpd(b)
			err = b.turn(ctx, srv, w.setup(0), func() error {
				memory := watchMemory(srv.group(), 500*time.Millisecond)
				defer memory()
				profiled := b.profile(srv, round+1-i, b.length())
				d, err := w.send(ctx, srv, 10*(live+dead))
				profiled()
				if took[i] = d.Seconds(); dead > 0 {
					most.add("bsmtpd", mib(memory().rss))
				}
				return err
			})
			w.close()
			if err != nil {
				return err
			}
		}
		alone.add("bsmtpd", took[0])
		beside.add("bsmtpd", took[1])
		times.add("bsmtpd", took[1]/took[0])
	}
	b.figures = append(b.figures, alone, beside, times, most)
	return nil
}
