package host

import (
	"cmp"
	"context"
	crand "crypto/rand"
	"crypto/rsa"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"
)

// System returns the Host of the real machine.
func System() Host {
	return Host{
		Net:  systemNet{},
		DNS:  systemDNS(),
		FS:   systemFS{vfs.Default},
		Name: systemHostname,
		MaxOpenFiles: func() uint64 {
			var r unix.Rlimit
			if unix.Getrlimit(unix.RLIMIT_NOFILE, &r) != nil {
				return 0
			}
			return uint64(r.Cur) // signed on FreeBSD
		},
		StartWorker: newWorkerStarter(),
		KeyCommand:  func(command string) ([]byte, error) { return runKeyCommand(context.Background(), command) },
		DNSHook: func(command string, r DNSHookRequest) error {
			return runDNSHook(context.Background(), command, r.line())
		},
		Rand: func(string) *rand.Rand { return rand.New(cryptoSource{}) },
	}
}

func systemHostname() string {
	name, err := os.Hostname()
	if err != nil || name == "" {
		return "localhost"
	}
	return name
}

// cryptoSource is a rand.Source backed by crypto/rand.
type cryptoSource struct{}

// Uint64 implements rand.Source. crypto/rand.Read never fails.
func (cryptoSource) Uint64() uint64 {
	var b [8]byte
	crand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:])
}

// GenerateRSAKey generates a key from the operating system's randomness. It is not part of Host, because package
// rsa ignores other random sources. Tests get reproducible keys with testing/cryptotest.
func GenerateRSAKey(bits int) (*rsa.PrivateKey, error) { return rsa.GenerateKey(crand.Reader, bits) }

// systemNet is the real network.
type systemNet struct{}

var _ Net = systemNet{}

func (systemNet) Listen(network, address string) (net.Listener, error) {
	return net.Listen(network, address)
}

func (systemNet) ListenPacket(network, address string) (net.PacketConn, error) {
	c, err := net.ListenPacket(network, address)
	if err != nil {
		return nil, err
	}
	return withPacketInfo(c), nil
}

func (systemNet) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	var d net.Dialer
	if local.IsValid() {
		d.LocalAddr = &net.TCPAddr{IP: local.AsSlice(), Zone: local.Zone()}
		d.Control = bindNoPort
	}
	return d.DialContext(ctx, network, address)
}

// systemFS is the real file system.
type systemFS struct{ vfs.FS }

var _ FS = systemFS{}

func (systemFS) InodesFree(path string) (free, total uint64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return 0, 0, &os.PathError{Op: "statfs", Path: path, Err: err}
	}
	return uint64(st.Ffree), uint64(st.Files), nil
}

// OpenRegular implements FS. It checks the type of the open file, because the name can be replaced at any time.
func (systemFS) OpenRegular(name string) (io.ReadCloser, error) {
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENXIO) { // symbolic link or socket
		return nil, ErrNotRegular
	}
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		f.Close()
		return nil, cmp.Or(err, ErrNotRegular)
	}
	return f, nil
}

func (systemFS) Chmod(name string, mode uint32) error { return os.Chmod(name, os.FileMode(mode)) }

func (systemFS) Watch(dir string) (<-chan struct{}, io.Closer, error) {
	w, err := fsnotify.NewWatcher()
	if err != nil {
		return nil, nil, err
	}
	if err := w.Add(dir); err != nil {
		w.Close()
		return nil, nil, err
	}
	changed := make(chan struct{}, 1)
	go func() {
		defer close(changed)
		for {
			select {
			case _, ok := <-w.Events:
				if !ok {
					return
				}
			case _, ok := <-w.Errors: // an event queue overflow implies a change
				if !ok {
					return
				}
			}
			select {
			case changed <- struct{}{}:
			default:
			}
		}
	}()
	return changed, w, nil
}
