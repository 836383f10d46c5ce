package simnet

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

// startEchoServers adds k machines, with addresses from 10.0.0.1 up. Each runs a server that echoes lines until its
// machine fails.
func startEchoServers(t *testing.T, net *Net, k int) []*Machine {
	t.Helper()
	var machines []*Machine
	for i := range k {
		m := net.AddMachine(netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}))
		l, err := m.Listen("tcp", m.addrs[0].String()+":7")
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				go func() {
					defer c.Close()
					for r := bufio.NewReader(c); ; {
						line, err := r.ReadString('\n')
						if err != nil {
							return
						}
						c.Write([]byte(line))
					}
				}()
			}
		}()
		machines = append(machines, m)
	}
	return machines
}

// dialEcho connects one machine to the echo server of another.
func dialEcho(t *testing.T, from, to *Machine) *echoClient {
	t.Helper()
	c, err := from.Dial(context.Background(), "tcp", netip.Addr{}, to.addrs[0].String()+":7")
	if err != nil {
		t.Fatal(err)
	}
	return &echoClient{c, bufio.NewReader(c), 0}
}

type echoClient struct {
	net.Conn
	r *bufio.Reader
	n int
}

// roundTrip sends a line and returns how long its echo took, with a timeout of one minute. It skips late echoes of
// earlier lines.
func (e *echoClient) roundTrip() (time.Duration, error) {
	start := time.Now()
	e.n++
	fmt.Fprintf(e, "%d\n", e.n)
	e.SetReadDeadline(start.Add(time.Minute))
	for {
		line, err := e.r.ReadString('\n')
		if err != nil || line == fmt.Sprintln(e.n) {
			return time.Since(start), err
		}
	}
}

// A partition blocks only the traffic between its sides, even if it is one-way. A new partition replaces the
// previous one.
func TestNetworkPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New()
		m := startEchoServers(t, n, 3)
		defer func() {
			for _, m := range m {
				m.Fail(false)
			}
		}()
		one, two := dialEcho(t, m[0], m[1]), dialEcho(t, m[1], m[2])
		expect := func(what string, e *echoClient, passes bool) {
			t.Helper()
			if _, err := e.roundTrip(); (err == nil) != passes {
				t.Errorf("%s: %v", what, err)
			}
		}
		expect("before", one, true)
		n.Partition(Direction{m[0].addrs[0], m[1].addrs[0]})
		expect("in one direction", one, false)
		expect("beside it", two, true)
		n.Partition(Direction{m[2].addrs[0], m[1].addrs[0]})
		expect("in the other direction", two, false)
		expect("after", one, true)
		n.Heal()
		expect("healed", two, true)
		n.ResetBetween(m[0].addrs[0], m[1].addrs[0])
		expect("a connection that was broken", one, false)
		expect("another", two, true)
	})
}

// A link set for a pair of addresses overrides their individual links.
func TestLinkBetweenTwoAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New()
		m := startEchoServers(t, n, 3)
		defer func() {
			for _, m := range m {
				m.Fail(false)
			}
		}()
		n.SetLink(m[1].addrs[0], Link{Latency: time.Second})
		n.SetLinkBetween(m[0].addrs[0], m[1].addrs[0], Link{Latency: 5 * time.Millisecond})
		for _, c := range []struct {
			from *Machine
			took time.Duration
		}{{m[0], 10 * time.Millisecond}, {m[2], 2 * time.Second}} {
			if took, err := dialEcho(t, c.from, m[1]).roundTrip(); took != c.took || err != nil {
				t.Errorf("from %s: %s, %v; expected %s", c.from.addrs[0], took, err, c.took)
			}
		}
	})
}
