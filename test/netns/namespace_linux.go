package netns

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"runtime"

	"golang.org/x/sys/unix"
)

// mtu is large so that a message needs few packets, each of which costs two system calls.
const mtu = 9000

// deviceName is the name of the TUN device. All namespaces can use the same name.
const deviceName = "lan0"

// Namespace is a node's network namespace. Its device lan0 connects it to the Network's switch.
type Namespace struct {
	Addr  netip.Addr
	dev   *os.File
	calls chan func() // functions to run on the namespace's thread
}

// newNamespace creates a namespace with the given address. The namespace and its device disappear once close has
// been called and no process remains in it.
func newNamespace(addr netip.Prefix) (*Namespace, error) {
	ns := &Namespace{Addr: addr.Addr(), calls: make(chan func())}
	ready := make(chan error)
	go func() {
		// This thread enters another namespace, so no other goroutine may use it. It is never unlocked, so it exits
		// with this goroutine. It must live as long as the Namespace, because the processes that it starts die with
		// it.
		runtime.LockOSThread()
		err := unix.Unshare(unix.CLONE_NEWNET)
		if err == nil {
			ns.dev, err = openTUN(addr)
		}
		ready <- err
		for f := range ns.calls {
			f()
		}
	}()
	if err := <-ready; err != nil {
		close(ns.calls)
		return nil, fmt.Errorf("network namespace for %s: %w", addr, err)
	}
	return ns, nil
}

// Do calls f on a thread in the namespace. The processes and sockets that f creates belong to the namespace and end
// with it.
func (ns *Namespace) Do(f func()) {
	done := make(chan struct{})
	ns.calls <- func() { defer close(done); f() }
	<-done
}

// Start starts a command in the namespace.
func (ns *Namespace) Start(cmd *exec.Cmd) (err error) {
	ns.Do(func() { err = cmd.Start() })
	return err
}

func (ns *Namespace) close() {
	ns.dev.Close()
	close(ns.calls)
}

// openTUN creates and configures lan0, and brings up loopback, in the current thread's namespace.
func openTUN(addr netip.Prefix) (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("/dev/net/tun: %w", err)
	}
	req, err := unix.NewIfreq(deviceName)
	if err == nil {
		req.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, req)
	}
	if err == nil {
		err = configureDevice(deviceName, addr, mtu)
	}
	if err == nil {
		err = configureDevice("lo", netip.MustParsePrefix("127.0.0.1/8"), 0)
	}
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("device %s: %w", deviceName, err)
	}
	return os.NewFile(uintptr(fd), deviceName), nil
}

// configureDevice assigns an address to a device in the current thread's namespace and brings it up. If mtu is 0,
// the MTU is left unchanged.
func configureDevice(name string, addr netip.Prefix, mtu uint32) error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(s)
	set := func(attr string, ioctl uint, fill func(*unix.Ifreq) error) {
		if err != nil {
			return
		}
		var req *unix.Ifreq
		if req, err = unix.NewIfreq(name); err == nil {
			if err = fill(req); err == nil {
				err = unix.IoctlIfreq(s, ioctl, req)
			}
		}
		if err != nil {
			err = fmt.Errorf("%s of %s: %w", attr, name, err)
		}
	}
	set("address", unix.SIOCSIFADDR, func(ifr *unix.Ifreq) error { return ifr.SetInet4Addr(addr.Addr().AsSlice()) })
	set("netmask", unix.SIOCSIFNETMASK, func(ifr *unix.Ifreq) error {
		bits := ^uint32(0) << (32 - addr.Bits())
		return ifr.SetInet4Addr([]byte{byte(bits >> 24), byte(bits >> 16), byte(bits >> 8), byte(bits)})
	})
	if mtu > 0 {
		set("packet size", unix.SIOCSIFMTU, func(ifr *unix.Ifreq) error { ifr.SetUint32(mtu); return nil })
	}
	set("flags", unix.SIOCSIFFLAGS, func(ifr *unix.Ifreq) error { ifr.SetUint16(unix.IFF_UP | unix.IFF_RUNNING); return nil })
	return err
}
