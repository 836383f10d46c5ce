package netns

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"bsmtpd/test/tier"
)

var netnsErr error // why namespaces are unavailable; nil if they work

func TestMain(m *testing.M) {
	if tier.Pick(true, false, false) {
		os.Exit(m.Run()) // every test skips, so no namespaces are needed
	}
	code, run, err := Enter("127.0.0.1:0")
	if !run {
		os.Exit(code)
	}
	netnsErr = err
	os.Exit(m.Run())
}

func newTestNetwork(t *testing.T, nodes int) *Network {
	t.Helper()
	if netnsErr != nil {
		t.Skip(netnsErr)
	}
	nw, err := NewNetwork(nodes, 1)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(nw.Close)
	return nw
}

// startEcho starts a TCP echo server in the namespace of node n and returns its address.
func startEcho(t *testing.T, nw *Network, n int) string {
	t.Helper()
	addr := fmt.Sprintf("%s:7", Addr(n))
	nw.Namespace(n).Do(func() {
		l, err := net.Listen("tcp4", addr)
		if err != nil {
			t.Error(err)
			return
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				go func() { io.Copy(c, c); c.Close() }()
			}
		}()
	})
	return addr
}

// ping sends one byte and waits for its echo.
func ping(c net.Conn, timeout time.Duration) error {
	c.SetReadDeadline(time.Now().Add(timeout)) // the byte is sent even if the timeout has already expired
	if _, err := c.Write([]byte("x")); err != nil {
		return err
	}
	_, err := io.ReadFull(c, make([]byte, 1))
	return err
}

// Cutting a link in either direction stalls a connection, which resumes when the link is healed.
func TestLinkIsCutInOneDirectionAndHealed(t *testing.T) {
	tier.Integration(t)
	nw := newTestNetwork(t, 2)
	c, err := net.Dial("tcp", startEcho(t, nw, 1))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := ping(c, time.Minute); err != nil {
		t.Fatal(err)
	}
	for _, cut := range []func(){
		func() { nw.SetLink(0, 1, Link{Cut: true}) },
		func() { nw.SetLink(1, 0, Link{Cut: true}) },
		func() { nw.Partition([]int{0}, []int{1, 2}) },
	} {
		cut()
		if err := ping(c, 200*time.Millisecond); err == nil {
			t.Error("an octet and its echo went over a line that is cut")
		}
		nw.Heal()
		c.SetReadDeadline(time.Now().Add(time.Minute)) // the missed echo now arrives
		if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
			t.Errorf("after the line is good again: %v", err)
		}
	}
}

func TestLinkDelay(t *testing.T) {
	tier.Integration(t)
	nw := newTestNetwork(t, 1)
	c, err := net.Dial("tcp", startEcho(t, nw, 1))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	nw.SetBoth(0, 1, Link{Delay: 50 * time.Millisecond})
	start := time.Now()
	if err := ping(c, time.Minute); err != nil || time.Since(start) < 100*time.Millisecond {
		t.Errorf("the echo came after %s: %v", time.Since(start), err)
	}
}

// A node can reach other nodes and the customer addresses, which see its own source address.
func TestNodesSeeEachOtherAndManyCustomers(t *testing.T) {
	tier.Integration(t)
	nw := newTestNetwork(t, 2)
	two := startEcho(t, nw, 2)
	l, err := net.Listen("tcp4", "10.77.1.9:25")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, addr := range []string{two, "10.77.1.9:25"} {
		nw.Namespace(1).Do(func() {
			c, err := net.DialTimeout("tcp", addr, 10*time.Second)
			if err != nil {
				t.Errorf("from node 1 to %s: %v", addr, err)
				return
			}
			c.Close()
		})
	}
	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if got := c.RemoteAddr().(*net.TCPAddr).IP.String(); got != Addr(1).String() {
		t.Errorf("node 1 came from %s", got)
	}
	c.Close()
}

func TestADiskIsFilledAndEmptied(t *testing.T) {
	tier.Integration(t)
	if netnsErr != nil {
		t.Skip(netnsErr)
	}
	dir := filepath.Join(t.TempDir(), "disk")
	if err := MountDisk(dir, 8<<20); err != nil {
		t.Skip(err)
	}
	defer Unmount(dir)
	if err := FillDisk(dir, "ballast", 64<<10); err != nil {
		t.Fatal(err)
	}
	if free, err := FreeSpace(dir); err != nil || free > 64<<10 {
		t.Errorf("%d octets are left: %v", free, err)
	}
	if os.WriteFile(filepath.Join(dir, "more"), make([]byte, 128<<10), 0o600) == nil {
		t.Error("a full disk takes more")
	}
	os.Remove(filepath.Join(dir, "ballast"))
	os.Remove(filepath.Join(dir, "more"))
	if free, err := FreeSpace(dir); err != nil || free < 7<<20 {
		t.Errorf("%d octets are left: %v", free, err)
	}
}

// An offline address does not respond at all. It is reachable again once it is back online, as is its neighbor.
func TestOfflineAddressDropsPackets(t *testing.T) {
	tier.Integration(t)
	nw := newTestNetwork(t, 1)
	for _, addr := range []string{"10.77.1.9:25", "10.77.1.10:25"} {
		l, err := net.Listen("tcp4", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
	}
	dial := func(addr string) (err error) {
		nw.Namespace(1).Do(func() {
			var c net.Conn
			if c, err = net.DialTimeout("tcp", addr, 300*time.Millisecond); err == nil {
				c.Close()
			}
		})
		return err
	}
	customer := netip.MustParseAddr("10.77.1.9")
	nw.SetOffline(customer, true)
	var netErr net.Error
	if err := dial("10.77.1.9:25"); !errors.As(err, &netErr) || !netErr.Timeout() {
		t.Errorf("a dark address gave an answer: %v", err)
	}
	nw.SetOffline(customer, false)
	for _, addr := range []string{"10.77.1.9:25", "10.77.1.10:25"} {
		deadline := time.Now().Add(time.Minute)
		for dial(addr) != nil {
			if time.Now().After(deadline) {
				t.Fatalf("%s is not reached", addr)
			}
		}
	}
}

// A client in the host's namespace can reach this process through a host listener.
func TestHostListenerAcceptsOutsideConnections(t *testing.T) {
	tier.Integration(t)
	if netnsErr != nil {
		t.Skip(netnsErr)
	}
	listener, err := HostListener(0)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if c, err := net.DialTimeout("tcp", listener.Addr().String(), time.Second); err == nil {
		c.Close()
		t.Error("the listener is in this network namespace, not the host's")
	}
	hostNS, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", os.Getppid()))
	if err != nil {
		t.Fatal(err)
	}
	defer hostNS.Close()
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with this goroutine
		err := unix.Setns(int(hostNS.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			var c net.Conn
			if c, err = net.Dial("tcp", listener.Addr().String()); err == nil {
				defer c.Close()
				_, err = io.WriteString(c, "hello")
			}
		}
		done <- err
	}()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	c, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if got, err := io.ReadAll(c); string(got) != "hello" {
		t.Errorf("the listener received %q: %v", got, err)
	}
}

// A server may leave child processes behind when it exits. They must not outlive the test's namespace.
func TestKillOthersEndsOrphanedProcesses(t *testing.T) {
	tier.Integration(t)
	if netnsErr != nil {
		t.Skip(netnsErr)
	}
	cmd := exec.Command("sh", "-c", "sleep 1000 & echo $!")
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	var pid int
	if _, err := fmt.Fscan(out, &pid); err != nil {
		t.Fatal(err)
	}
	KillOthers()
	cmd.Wait()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		state, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil || bytes.Contains(state, []byte(") Z ")) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("process %d still runs: %s", pid, state)
		}
	}
}
