package host

import (
	"net"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
)

// The source port is chosen at connect, so a source address can have more connections than there are ports.
func TestAPortIsChosenWhenTheOtherEndIsKnown(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := System().Net.Dial(t.Context(), "tcp", netip.MustParseAddr("127.0.0.77"), l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	noPort := 0
	if cerr := raw.Control(func(fd uintptr) { noPort, err = unix.GetsockoptInt(int(fd), unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT) }); cerr != nil || err != nil {
		t.Fatal(cerr, err)
	}
	if noPort != 1 {
		t.Error("the port was taken for this address as a whole")
	}
	if from := c.LocalAddr().(*net.TCPAddr); from.IP.String() != "127.0.0.77" || from.Port == 0 {
		t.Errorf("it leaves from %s", from)
	}
}
