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

// externalHost is the host number of the test process, which represents everything but the nodes. Its addresses are
// 10.77.0.1 and all of 10.77.1.0/24.
const externalHost = 0

// maxDelayedPackets limits the delayed packets in one direction. Further packets are dropped, as by a router.
const maxDelayedPackets = 4096

// Link describes the faults that apply to packets from one host to another.
type Link struct {
	Cut   bool          // drop all packets
	Loss  float64       // fraction of packets to drop, from 0 to 1
	Delay time.Duration // added to each packet
}

// Network is a user-space switch that connects this process, as host 0, with nodes 1 to n.
type Network struct {
	namespaces        []*Namespace // by host number; nil for externalHost
	devs              []*os.File
	paths             [][]*path // [from][to]
	readers, delayers sync.WaitGroup
	offline           [256]atomic.Bool // by last octet, for addresses in 10.77.1.0/24

	Packets, Dropped atomic.Int64
}

// path carries the packets from one host to another.
type path struct {
	link    atomic.Pointer[Link]
	queue   chan delayedPacket
	pending atomic.Int64
}

// delayedPacket is a packet that is held until its due time.
type delayedPacket struct {
	due  time.Time
	data []byte
}

// Addr returns the IP address of host number n.
func Addr(n int) netip.Addr {
	if n == externalHost {
		return netip.AddrFrom4([4]byte{10, 77, 0, 1})
	}
	return netip.AddrFrom4([4]byte{10, 77, 0, byte(10 + n)})
}

// hostIndex returns the number of the host with the IPv4 address b in a network of n nodes, or -1 if there is none.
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

// NewNetwork creates a network with the given number of nodes. It must be called after Enter. The seed determines
// the random packet loss.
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
		// Configuring the subnet on loopback makes all its addresses local to this process.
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

// Namespace returns the namespace of node n.
func (nw *Network) Namespace(n int) *Namespace { return nw.namespaces[n] }

// SetLink sets the faults for future packets from one host to another.
func (nw *Network) SetLink(from, to int, link Link) { nw.paths[from][to].link.Store(&link) }

// SetBoth calls SetLink for both directions between a and b.
func (nw *Network) SetBoth(a, b int, link Link) { nw.SetLink(a, b, link); nw.SetLink(b, a, link) }

// Partition cuts every link between a host in sideA and a host in sideB.
func (nw *Network) Partition(sideA, sideB []int) {
	for _, a := range sideA {
		for _, b := range sideB {
			nw.SetBoth(a, b, Link{Cut: true})
		}
	}
}

// SetOffline sets whether an external address, 10.77.1.N, is offline. All packets to and from an offline address
// are dropped, as when a dial-up customer has disconnected.
func (nw *Network) SetOffline(addr netip.Addr, offline bool) {
	nw.offline[addr.As4()[3]].Store(offline)
}

// isOffline reports whether the IPv4 address b is offline.
func (nw *Network) isOffline(b []byte) bool {
	return b[0] == 10 && b[1] == 77 && b[2] == 1 && nw.offline[b[3]].Load()
}

// Heal clears the faults of all links. Offline addresses stay offline.
func (nw *Network) Heal() {
	for _, p := range slices.Concat(nw.paths...) {
		p.link.Store(&Link{})
	}
}

// forward reads packets from one host's device and forwards, delays or drops each, until the device is closed.
func (nw *Network) forward(from int, r *rand.Rand) {
	b := make([]byte, 1<<16)
	for {
		n, err := nw.devs[from].Read(b)
		if err != nil {
			return // the device was closed
		}
		nw.Packets.Add(1)
		to := -1
		if n >= 20 && b[0]>>4 == 4 {
			to = hostIndex(b[16:20], len(nw.devs)-1)
		}
		if to < 0 || to == from {
			continue // IPv6 neighbor discovery or a broadcast
		}
		p := nw.paths[from][to]
		link := p.link.Load()
		if link.Cut || link.Loss > 0 && r.Float64() < link.Loss || nw.isOffline(b[12:16]) || nw.isOffline(b[16:20]) {
			nw.Dropped.Add(1)
			continue
		}
		if link.Delay == 0 && p.pending.Load() == 0 {
			nw.devs[to].Write(b[:n]) // a failed write is ordinary packet loss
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

// forwardDelayed delivers a path's delayed packets in order, as they become due.
func (nw *Network) forwardDelayed(p *path, to int) {
	for pkt := range p.queue {
		time.Sleep(time.Until(pkt.due))
		if !p.link.Load().Cut {
			nw.devs[to].Write(pkt.data)
		}
		p.pending.Add(-1)
	}
}

// Close shuts the network down, which kills the processes in the nodes' namespaces.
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

// String returns the numbers of packets seen and dropped.
func (nw *Network) String() string {
	return fmt.Sprintf("%d packets, %d dropped", nw.Packets.Load(), nw.Dropped.Load())
}
