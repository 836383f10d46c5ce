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

// readZone reads lines NAME TYPE VALUE.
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

// addSenderRecords adds what is true of every sender's server, where the zone does not say it otherwise.
func addSenderRecords(z *harness.DNSServer, o origin) {
	_, domain, _ := strings.Cut(strings.ToLower(o.from), "@")
	reverse, _ := dns.ReverseAddr(o.client.String())
	kind, helo := "A", strings.ToLower(o.helo)+"."
	if o.client.Is6() {
		kind = "AAAA"
	}
	for _, r := range [][3]string{{helo, kind, o.client.String()}, {reverse, "PTR", helo}, {domain + ".", "MX", "10 " + helo}} {
		if !z.Has(r[0], r[1]) {
			z.Add(r[0], r[1], r[2]) // what is no name is not in DNS
		}
	}
}

// serveDNS lets a name server answer on a socket until the test ends.
func serveDNS(t *testing.T, z *harness.DNSServer, c net.PacketConn) string {
	t.Cleanup(z.Serve(c))
	return c.LocalAddr().String()
}

// listenInNetns opens a UDP socket in the network of a process.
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
	// The thread goes home again: were it to end, so would each program that it has started.
	runtime.LockOSThread()
	if err := unix.Setns(int(targetNS.Fd()), unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return nil, err
	}
	c, err = net.ListenPacket("udp", addr)
	if restoreErr := unix.Setns(int(origNS.Fd()), unix.CLONE_NEWNET); restoreErr != nil {
		return c, restoreErr // still locked: nobody else may run on this thread
	}
	runtime.UnlockOSThread()
	return c, err
}
