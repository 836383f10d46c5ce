package interop

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// isolateNetwork moves the test's goroutine into a new network namespace that has only loopback. That applies to
// the sockets it opens and the programs it starts. After the test, the thread returns to its original namespace. It
// must not exit, because that would kill every program that other tests have started from it.
func isolateNetwork(t *testing.T) {
	t.Helper()
	runtime.LockOSThread()
	origNS, err := os.Open("/proc/thread-self/ns/net")
	if err == nil {
		t.Cleanup(func() { origNS.Close() })
		err = unix.Unshare(unix.CLONE_NEWNET)
	}
	if err != nil {
		runtime.UnlockOSThread()
		t.Skipf("there are no networks of one's own here: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Setns(int(origNS.Fd()), unix.CLONE_NEWNET); err != nil {
			t.Errorf("the thread does not get home: %v", err)
			return // stay locked, so that no other goroutine uses this thread
		}
		runtime.UnlockOSThread()
	})
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	lo, _ := unix.NewIfreq("lo")
	lo.SetUint16(unix.IFF_UP)
	if err := unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo); err != nil {
		t.Fatal(err)
	}
}

func TestIsolatedThreadReturnsToItsNamespace(t *testing.T) {
	tier.Integration(t)
	var nsPath, before string
	t.Run("apart", func(t *testing.T) {
		runtime.LockOSThread() // stay on the thread that is checked afterward
		nsPath = fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid())
		before, _ = os.Readlink(nsPath)
		t.Cleanup(runtime.UnlockOSThread)
		isolateNetwork(t)
	})
	if after, err := os.Readlink(nsPath); after != before {
		t.Errorf("it was in %s, and is in %s: %v", before, after, err)
	}
}

// The rules in deploy/nftables and the exported address list work in a real firewall. Port 25 is closed except for
// granted exceptions and the provider, and closes again after an abuse complaint.
func TestTheFirewallFollowsTheExport(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	nft := harness.Need(t, "nft", "nftables")
	rules, err := os.ReadFile("../../deploy/nftables/port25.nft")
	if err != nil {
		t.Fatal(err)
	}
	s := startServer(t, noDNS())
	s.CLI("account", "add", "jansen", "--address", "127.0.25.1", "--address", "2001:db8:100::1")
	for _, a := range []string{"127.0.25.1", "2001:db8:100::1"} {
		s.CLI("port25", "request", "jansen", a, "--category", "colocation", "--reason", "rack 12")
		s.CLI("port25", "decide", "jansen", a, "grant", "--reason", "well kept")
	}
	isolateNetwork(t) // commands still reach the server through its Unix socket
	if r := harness.Run(t, "add table inet tried", nft, "-f", "-"); r.Code != 0 {
		t.Skipf("this kernel has no nftables: %s", r.Stderr)
	}
	load := func(text string) {
		t.Helper()
		if r := harness.Run(t, text, nft, "-f", "-"); r.Code != 0 {
			t.Fatalf("nft: %s\n%s", r.Stderr, text)
		}
	}
	l, err := net.Listen("tcp4", ":25")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	canConnect := func(from, to string) bool {
		d := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(from + ":0")), Timeout: harness.Timeout}
		c, err := d.Dial("tcp4", to+":25")
		if err == nil {
			c.Close()
		}
		return err == nil
	}
	const external, provider = "127.0.0.9", "127.0.0.25"
	localRules := strings.NewReplacer("192.0.2.0/24", "127.0.25.0/24", "198.51.100.25", provider, "hook forward", "hook input").Replace(string(rules))
	load(localRules)
	if canConnect(external, "127.0.25.1") || !canConnect(provider, "127.0.25.1") {
		t.Fatal("port 25 is not closed by default, or for the provider, too")
	}
	load(s.CLI("port25", "export", "--format", "nft"))
	load(localRules)
	checkContains(t, harness.Run(t, "", nft, "list", "set", "inet", "bsmtpd", "port25_v6").Stdout, "2001:db8:100::1")
	if !canConnect(external, "127.0.25.1") || canConnect(external, "127.0.25.2") {
		t.Fatal("the exception is not open, or its neighbour is")
	}
	s.TryInput("Subject: pills\n", "port25", "complaint", "jansen", "-", "--address", "127.0.25.1")
	load(s.CLI("port25", "export", "--format", "nft"))
	if canConnect(external, "127.0.25.1") || !canConnect(provider, "127.0.25.1") {
		t.Fatal("after abuse the port is open, or stored mail cannot be pushed")
	}
}
