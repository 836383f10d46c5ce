package interop

import (
	"fmt"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"bsmtpd/test/harness"
)

// readZone returns a DNS server with the records in a file of "NAME TYPE VALUE" lines.
func readZone(t *testing.T, file string) *harness.DNSServer {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	z := &harness.DNSServer{}
	for line := range strings.Lines(string(text)) {
		f := strings.SplitN(strings.TrimSpace(line), " ", 3)
		if len(f) < 3 || f[0] == "#" {
			continue
		}
		switch name, value := f[0]+".", f[2]; f[1] {
		case "TXT":
			err = z.AddTXT(name, value)
		case "MX":
			err = z.Add(name, "MX", "10 "+value+".")
		case "PTR":
			err = z.Add(name, "PTR", value+".")
		default:
			err = z.Add(name, f[1], value)
		}
		if err != nil {
			t.Fatalf("%s: %s: %v", file, line, err)
		}
	}
	return z
}

// addSenderRecords adds the address, PTR and MX records that every legitimate sender has, unless the zone already
// defines them.
func addSenderRecords(z *harness.DNSServer, o origin) {
	_, domain, _ := strings.Cut(strings.ToLower(o.from), "@")
	reverse, _ := dns.ReverseAddr(o.client.String())
	kind, helo := "A", strings.ToLower(o.helo)+"."
	if o.client.Is6() {
		kind = "AAAA"
	}
	for _, r := range [][3]string{{helo, kind, o.client.String()}, {reverse, "PTR", helo}, {domain + ".", "MX", "10 " + helo}} {
		if !z.Has(r[0], r[1]) {
			z.Add(r[0], r[1], r[2]) // ignore errors: an invalid name is simply not in DNS
		}
	}
}

// serveDNS serves z on c until the test ends, and returns the address.
func serveDNS(t *testing.T, z *harness.DNSServer, c net.PacketConn) string {
	t.Cleanup(z.Serve(c))
	return c.LocalAddr().String()
}

// listenInNetns opens a UDP socket in the network namespace of a process.
func listenInNetns(pid int, addr string) (c net.PacketConn, err error) {
	origNS, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return nil, err
	}
	defer origNS.Close()
	targetNS, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return nil, err
	}
	defer targetNS.Close()
	// Restore the thread's namespace afterward. Letting the thread exit would kill every program started from it.
	runtime.LockOSThread()
	if err := unix.Setns(int(targetNS.Fd()), unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return nil, err
	}
	c, err = net.ListenPacket("udp", addr)
	if restoreErr := unix.Setns(int(origNS.Fd()), unix.CLONE_NEWNET); restoreErr != nil {
		return c, restoreErr // stay locked, so that no other goroutine uses this thread
	}
	runtime.UnlockOSThread()
	return c, err
}
