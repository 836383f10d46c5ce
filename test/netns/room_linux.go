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

// Room is a network namespace with one device, lan0, that leads to the switch.
type Room struct {
	Addr netip.Addr
	dev  *os.File
	do   chan func() // done on a thread that is in the namespace
}

// newRoom makes one. The namespace and its device are gone when close was called and
// no process is in it.
func newRoom(addr netip.Prefix) (*Room, error) {
	r := &Room{Addr: addr.Addr(), do: make(chan func())}
	ready := make(chan error)
	go func() {
		// The thread is in another namespace than the rest: it serves nobody else,
		// and ends with this goroutine, for it is never unlocked. It lives as long as
		// the room: the processes that it starts die with it.
		runtime.LockOSThread()
		err := unix.Unshare(unix.CLONE_NEWNET)
		if err == nil {
			r.dev, err = device(addr)
		}
		ready <- err
		for f := range r.do {
			f()
		}
	}()
	if err := <-ready; err != nil {
		close(r.do)
		return nil, fmt.Errorf("network namespace for %s: %w", addr, err)
	}
	return r, nil
}

// Do calls f on a thread in the namespace: processes that it starts and sockets that
// it makes are there. They end with the room, too.
func (r *Room) Do(f func()) {
	done := make(chan struct{})
	r.do <- func() { defer close(done); f() }
	<-done
}

// Start starts a command in the namespace.
func (r *Room) Start(cmd *exec.Cmd) (err error) {
	r.Do(func() { err = cmd.Start() })
	return err
}

func (r *Room) close() {
	r.dev.Close()
	close(r.do)
}

// device makes lan0 in the namespace of this thread.
func device(addr netip.Prefix) (*os.File, error) {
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
		err = configure(deviceName, addr, mtu)
	}
	if err == nil {
		err = configure("lo", netip.MustParsePrefix("127.0.0.1/8"), 0)
	}
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("device %s: %w", deviceName, err)
	}
	return os.NewFile(uintptr(fd), deviceName), nil
}

// configure gives a device of this thread's namespace an address and brings it up;
// mtu 0 leaves its own.
func configure(name string, addr netip.Prefix, mtu uint32) error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(s)
	set := func(what string, call uint, fill func(*unix.Ifreq) error) {
		if err != nil {
			return
		}
		var req *unix.Ifreq
		if req, err = unix.NewIfreq(name); err == nil {
			if err = fill(req); err == nil {
				err = unix.IoctlIfreq(s, call, req)
			}
		}
		if err != nil {
			err = fmt.Errorf("%s of %s: %w", what, name, err)
		}
	}
	set("address", unix.SIOCSIFADDR, func(r *unix.Ifreq) error { return r.SetInet4Addr(addr.Addr().AsSlice()) })
	set("netmask", unix.SIOCSIFNETMASK, func(r *unix.Ifreq) error {
		bits := ^uint32(0) << (32 - addr.Bits())
		return r.SetInet4Addr([]byte{byte(bits >> 24), byte(bits >> 16), byte(bits >> 8), byte(bits)})
	})
	if mtu > 0 {
		set("packet size", unix.SIOCSIFMTU, func(r *unix.Ifreq) error { r.SetUint32(mtu); return nil })
	}
	set("flags", unix.SIOCSIFFLAGS, func(r *unix.Ifreq) error { r.SetUint16(unix.IFF_UP | unix.IFF_RUNNING); return nil })
	return err
}
