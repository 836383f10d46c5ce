package netns

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"runtime"

	"golang.org/x/sys/unix"
)

// mtu is large so that a message is few packets: each costs two system calls.
const mtu = 9000

// deviceName is the same in each room, for none sees another's.
const deviceName = "lan0"

// Namespace is a network namespace with one device, lan0, that leads to the switch.
type Namespace struct {
	Addr  netip.Addr
	dev   *os.File
	calls chan func() // done on a thread that is in the namespace
}

// newNamespace makes one. The namespace and its device are gone when close was called and
// no process is in it.
func newNamespace(addr netip.Prefix) (*Namespace, error) {
	ns := &Namespace{Addr: addr.Addr(), calls: make(chan func())}
	ready := make(chan error)
	go func() {
		// The thread is in another namespace than the rest: it serves nobody else,
		// and ends with this goroutine, for it is never unlocked. It lives as long as
		// the room: the processes that it starts die with it.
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

// Do calls f on a thread in the namespace: processes that it starts and sockets that
// it makes are there. They end with the room, too.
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

// openTUN makes lan0 in the namespace of this thread.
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

// configureDevice gives a device of this thread's namespace an address and brings it up;
// mtu 0 leaves its own.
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
