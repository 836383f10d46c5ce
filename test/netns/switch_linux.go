package netns

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// externalHost is number 0 of a network: all that is not a node. Its addresses are
// 10.77.0.1 and all of 10.77.1.0/24.
const externalHost = 0

// maxDelayedPackets is how many packets may be under way in one direction; more are dropped, as
// a router does.
const maxDelayedPackets = 4096

// Link says what becomes of packets from one to another.
type Link struct {
	Cut   bool          // none arrives
	Loss  float64       // share that does not arrive, 0 to 1
	Delay time.Duration // of each
}

// Network connects this process, which is number 0, and nodes 1 to n.
type Network struct {
	namespaces        []*Namespace // [0] is nil
	devs              []*os.File
	paths             [][]*path // [from][to]
	readers, delayers sync.WaitGroup
	offline           [256]atomic.Bool // addresses of 10.77.1.0/24 whose line is down

	Packets, Dropped atomic.Int64
}

// path is one direction between two.
type path struct {
	link    atomic.Pointer[Link]
	queue   chan delayedPacket // packets that are late
	pending atomic.Int64
}

type delayedPacket struct {
	due  time.Time
	data []byte
}

// Addr is the address of a number.
func Addr(n int) netip.Addr {
	if n == externalHost {
		return netip.AddrFrom4([4]byte{10, 77, 0, 1})
	}
	return netip.AddrFrom4([4]byte{10, 77, 0, byte(10 + n)})
}

// hostIndex is Addr's inverse, from a packet's destination; -1: nobody's.
func hostIndex(b []byte, n int) int {
	switch index := int(b[3]) - 10; {
	case b[0] != 10 || b[1] != 77:
	case b[2] == 1 || b[2] == 0 && b[3] == 1:
		return externalHost
	case b[2] == 0 && index > 0 && index <= n:
		return index
	}
	return -1
}

// NewNetwork makes it, after Enter. seed is for losses.
func NewNetwork(nodes int, seed uint64) (*Network, error) {
	nw := &Network{namespaces: make([]*Namespace, nodes+1), devs: make([]*os.File, nodes+1)}
	for from := range nodes + 1 {
		nw.paths = append(nw.paths, make([]*path, nodes+1))
		for to := range nodes + 1 {
			p := &path{queue: make(chan delayedPacket, maxDelayedPackets)}
			p.link.Store(&Link{})
			nw.paths[from][to] = p
		}
	}
	dev, err := openTUN(netip.PrefixFrom(Addr(externalHost), 16))
	if err == nil {
		nw.devs[externalHost] = dev
		// A second network of this process's own; all its addresses are here.
		err = configureDevice("lo:1", netip.MustParsePrefix("10.77.1.1/24"), 0)
	}
	for n := 1; n <= nodes && err == nil; n++ {
		if nw.namespaces[n], err = newNamespace(netip.PrefixFrom(Addr(n), 16)); err == nil {
			nw.devs[n] = nw.namespaces[n].dev
		}
	}
	if err != nil {
		nw.Close()
		return nil, err
	}
	for n := range nw.devs {
		r := rand.New(rand.NewPCG(seed, uint64(n)))
		nw.readers.Go(func() { nw.forward(n, r) })
		for to := range nw.devs {
			nw.delayers.Go(func() { nw.forwardDelayed(nw.paths[n][to], to) })
		}
	}
	return nw, nil
}

// Namespace is the namespace of a node.
func (nw *Network) Namespace(n int) *Namespace { return nw.namespaces[n] }

// SetLink says what becomes of packets from one number to another from now on.
func (nw *Network) SetLink(from, to int, link Link) { nw.paths[from][to].link.Store(&link) }

// SetBoth sets both directions.
func (nw *Network) SetBoth(a, b int, link Link) { nw.SetLink(a, b, link); nw.SetLink(b, a, link) }

// Partition cuts every line between a member of one side and one of the other.
func (nw *Network) Partition(sideA, sideB []int) {
	for _, a := range sideA {
		for _, b := range sideB {
			nw.SetBoth(a, b, Link{Cut: true})
		}
	}
}

// SetOffline takes the line of one of the world's addresses, 10.77.1.N, away, or gives it back. Towards a
// dark address nobody answers at all, as it is when a customer has hung up.
func (nw *Network) SetOffline(addr netip.Addr, offline bool) {
	nw.offline[addr.As4()[3]].Store(offline)
}

// isOffline reports whether an address of a packet is a dark one.
func (nw *Network) isOffline(b []byte) bool {
	return b[0] == 10 && b[1] == 77 && b[2] == 1 && nw.offline[b[3]].Load()
}

// Heal makes every line good, but for dark addresses.
func (nw *Network) Heal() {
	for _, p := range slices.Concat(nw.paths...) {
		p.link.Store(&Link{})
	}
}

// forward reads what comes from one device and brings it where it belongs.
func (nw *Network) forward(from int, r *rand.Rand) {
	b := make([]byte, 1<<16)
	for {
		n, err := nw.devs[from].Read(b)
		if err != nil {
			return // closed
		}
		nw.Packets.Add(1)
		to := -1
		if n >= 20 && b[0]>>4 == 4 {
			to = hostIndex(b[16:20], len(nw.devs)-1)
		}
		if to < 0 || to == from {
			continue // IPv6's neighbours, and broadcasts
		}
		p := nw.paths[from][to]
		link := p.link.Load()
		if link.Cut || link.Loss > 0 && r.Float64() < link.Loss || nw.isOffline(b[12:16]) || nw.isOffline(b[16:20]) {
			nw.Dropped.Add(1)
			continue
		}
		if link.Delay == 0 && p.pending.Load() == 0 {
			nw.devs[to].Write(b[:n]) // what a device does not take is lost, as on any wire
			continue
		}
		p.pending.Add(1)
		select {
		case p.queue <- delayedPacket{time.Now().Add(link.Delay), slices.Clone(b[:n])}:
		default:
			p.pending.Add(-1)
			nw.Dropped.Add(1)
		}
	}
}

// forwardDelayed brings late packets, in order.
func (nw *Network) forwardDelayed(p *path, to int) {
	for pkt := range p.queue {
		time.Sleep(time.Until(pkt.due))
		if !p.link.Load().Cut {
			nw.devs[to].Write(pkt.data)
		}
		p.pending.Add(-1)
	}
}

// Close ends the network. The processes in its rooms are killed.
func (nw *Network) Close() {
	for n, d := range nw.devs {
		switch {
		case d == nil:
		case n == externalHost:
			d.Close()
		default:
			nw.namespaces[n].close()
		}
	}
	nw.readers.Wait()
	for _, p := range slices.Concat(nw.paths...) {
		close(p.queue)
	}
	nw.delayers.Wait()
}

func (nw *Network) String() string {
	return fmt.Sprintf("%d packets, %d dropped", nw.Packets.Load(), nw.Dropped.Load())
}
