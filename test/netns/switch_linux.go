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

// world is number 0 of a network: all that is not a node. Its addresses are
// 10.77.0.1 and all of 10.77.1.0/24.
const world = 0

// late is how many packets may be under way in one direction; more are dropped, as
// a router does.
const late = 4096

// Line says what becomes of packets from one to another.
type Line struct {
	Cut   bool          // none arrives
	Loss  float64       // share that does not arrive, 0 to 1
	Delay time.Duration // of each
}

// Network connects this process, which is number 0, and nodes 1 to n.
type Network struct {
	rooms             []*Room // [0] is nil
	devs              []*os.File
	paths             [][]*path // [from][to]
	readers, carriers sync.WaitGroup
	dark              [256]atomic.Bool // addresses of 10.77.1.0/24 whose line is down

	Packets, Dropped atomic.Int64
}

// path is one direction between two.
type path struct {
	line  atomic.Pointer[Line]
	queue chan parcel // packets that are late
	n     atomic.Int64
}

type parcel struct {
	due time.Time
	b   []byte
}

// Addr is the address of a number.
func Addr(n int) netip.Addr {
	if n == world {
		return netip.AddrFrom4([4]byte{10, 77, 0, 1})
	}
	return netip.AddrFrom4([4]byte{10, 77, 0, byte(10 + n)})
}

// number is Addr's inverse, from a packet's destination; -1: nobody's.
func number(b []byte, n int) int {
	switch at := int(b[3]) - 10; {
	case b[0] != 10 || b[1] != 77:
	case b[2] == 1 || b[2] == 0 && b[3] == 1:
		return world
	case b[2] == 0 && at > 0 && at <= n:
		return at
	}
	return -1
}

// NewNetwork makes it, after Enter. seed is for losses.
func NewNetwork(nodes int, seed uint64) (*Network, error) {
	w := &Network{rooms: make([]*Room, nodes+1), devs: make([]*os.File, nodes+1)}
	for from := range nodes + 1 {
		w.paths = append(w.paths, make([]*path, nodes+1))
		for to := range nodes + 1 {
			p := &path{queue: make(chan parcel, late)}
			p.line.Store(&Line{})
			w.paths[from][to] = p
		}
	}
	dev, err := device(netip.PrefixFrom(Addr(world), 16))
	if err == nil {
		w.devs[world] = dev
		// A second network of this process's own; all its addresses are here.
		err = configure("lo:1", netip.MustParsePrefix("10.77.1.1/24"), 0)
	}
	for n := 1; n <= nodes && err == nil; n++ {
		if w.rooms[n], err = newRoom(netip.PrefixFrom(Addr(n), 16)); err == nil {
			w.devs[n] = w.rooms[n].dev
		}
	}
	if err != nil {
		w.Close()
		return nil, err
	}
	for n := range w.devs {
		r := rand.New(rand.NewPCG(seed, uint64(n)))
		w.readers.Go(func() { w.forward(n, r) })
		for to := range w.devs {
			w.carriers.Go(func() { w.carry(w.paths[n][to], to) })
		}
	}
	return w, nil
}

// Room is the namespace of a node.
func (w *Network) Room(n int) *Room { return w.rooms[n] }

// Set says what becomes of packets from one number to another from now on.
func (w *Network) Set(from, to int, line Line) { w.paths[from][to].line.Store(&line) }

// Both sets both directions.
func (w *Network) Both(a, b int, line Line) { w.Set(a, b, line); w.Set(b, a, line) }

// Apart cuts every line between a member of one side and one of the other.
func (w *Network) Apart(one, other []int) {
	for _, a := range one {
		for _, b := range other {
			w.Both(a, b, Line{Cut: true})
		}
	}
}

// Dark takes the line of one of the world's addresses, 10.77.1.N, away, or gives it back. Towards a
// dark address nobody answers at all, as it is when a customer has hung up.
func (w *Network) Dark(addr netip.Addr, dark bool) { w.dark[addr.As4()[3]].Store(dark) }

// unlit reports whether an address of a packet is a dark one.
func (w *Network) unlit(b []byte) bool {
	return b[0] == 10 && b[1] == 77 && b[2] == 1 && w.dark[b[3]].Load()
}

// Heal makes every line good, but for dark addresses.
func (w *Network) Heal() {
	for _, p := range slices.Concat(w.paths...) {
		p.line.Store(&Line{})
	}
}

// forward reads what comes from one device and brings it where it belongs.
func (w *Network) forward(from int, r *rand.Rand) {
	b := make([]byte, 1<<16)
	for {
		n, err := w.devs[from].Read(b)
		if err != nil {
			return // closed
		}
		w.Packets.Add(1)
		to := -1
		if n >= 20 && b[0]>>4 == 4 {
			to = number(b[16:20], len(w.devs)-1)
		}
		if to < 0 || to == from {
			continue // IPv6's neighbours, and broadcasts
		}
		p := w.paths[from][to]
		line := p.line.Load()
		if line.Cut || line.Loss > 0 && r.Float64() < line.Loss || w.unlit(b[12:16]) || w.unlit(b[16:20]) {
			w.Dropped.Add(1)
			continue
		}
		if line.Delay == 0 && p.n.Load() == 0 {
			w.devs[to].Write(b[:n]) // what a device does not take is lost, as on any wire
			continue
		}
		p.n.Add(1)
		select {
		case p.queue <- parcel{time.Now().Add(line.Delay), slices.Clone(b[:n])}:
		default:
			p.n.Add(-1)
			w.Dropped.Add(1)
		}
	}
}

// carry brings late packets, in order.
func (w *Network) carry(p *path, to int) {
	for c := range p.queue {
		time.Sleep(time.Until(c.due))
		if !p.line.Load().Cut {
			w.devs[to].Write(c.b)
		}
		p.n.Add(-1)
	}
}

// Close ends the network. The processes in its rooms are killed.
func (w *Network) Close() {
	for n, d := range w.devs {
		switch {
		case d == nil:
		case n == world:
			d.Close()
		default:
			w.rooms[n].close()
		}
	}
	w.readers.Wait()
	for _, p := range slices.Concat(w.paths...) {
		close(p.queue)
	}
	w.carriers.Wait()
}

func (w *Network) String() string {
	return fmt.Sprintf("%d packets, %d dropped", w.Packets.Load(), w.Dropped.Load())
}
