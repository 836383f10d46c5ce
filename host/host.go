// Package host is the interface to the operating system: the network, DNS, files, child processes and randomness.
// All I/O of the server goes through a [Host], which combines a [Net], a [DNS] and an [FS], and which package node
// passes to each component. [System] provides the real one; simulations supply their own. Code that calls the
// operating system belongs here.
//
// A Host has no clock: services use package time, which testing/synctest can fake, and state packages are given the time.
//
// Sub-packages:
//
//	memory              the memory that the machine or container allows
//	objstore            named objects that are written whole and read by range, in a directory
//	objstore/remote     an object store that a client serves to the server
//	objstore/s3         an object store in an S3-compatible bucket
//	objstore/storetest  the conformance test for object stores
//	sandbox             drops privileges and restricts file access and system calls
//	setup               file ownership, interface addresses and systemd, for "bsmtpd quickstart"
package host

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Host provides the operating system services of one real or simulated machine.
type Host struct {
	Net Net
	DNS DNS
	FS  FS

	// Name returns the full host name, or "localhost" if it is unknown.
	Name func() string

	// MaxOpenFiles returns the limit on this process's open files and connections. It is nil if the limit is
	// unknown.
	MaxOpenFiles func() uint64

	// StartWorker starts this program as an attachment inspection worker (see WorkerFlag) and returns the worker's
	// standard input and output. Close kills the worker and returns its exit status. StartWorker is nil if the host
	// cannot start processes, as in a simulation.
	StartWorker func() (io.ReadWriteCloser, error)

	// KeyCommand runs the shell command that supplies the operator's key and returns its standard output.
	KeyCommand func(command string) ([]byte, error)

	// DNSHook runs the shell command that adds or removes the TXT record of an ACME challenge.
	DNSHook func(command string, r DNSHookRequest) error

	// Rand returns a separate random number generator for each named component, so that drawing more numbers in one
	// component does not affect another. In production the generators are cryptographically secure.
	Rand func(name string) *rand.Rand
}

// Net opens sockets. Networks and addresses are as in package net.
type Net interface {
	Listen(network, address string) (net.Listener, error)

	// ListenPacket opens a datagram socket. A reply written to an address that ReadFrom returned is sent from the
	// local address that received the request.
	ListenPacket(network, address string) (net.PacketConn, error)

	// Dial connects to address. local is the source address, or the zero Addr to let the system choose.
	Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error)
}

// FS is Pebble's file system interface, extended with the other operations that the server needs.
type FS interface {
	vfs.FS

	// InodesFree returns the free and total inodes of the file system that contains path. total is 0 if the file
	// system does not count inodes.
	InodesFree(path string) (free, total uint64, err error)

	// Watch sends on changed some time after anything in dir changes, until stop is closed. Notifications can be
	// merged or lost, so the caller must also scan the directory periodically.
	Watch(dir string) (changed <-chan struct{}, stop io.Closer, err error)

	// OpenRegular opens a regular file in a directory that untrusted users can write to. It returns ErrNotRegular
	// for any symbolic link and for special files, such as a FIFO, that could block.
	OpenRegular(name string) (io.ReadCloser, error)

	// OpenOwned is like OpenRegular but also returns the file's owner.
	OpenOwned(name string) (*OwnedFile, error)

	// OpenSubdir opens the subdirectory name of parent, creating it if necessary. Untrusted users may have write
	// access to parent, so it returns ErrSymlink if name is any symbolic link.
	OpenSubdir(parent, name string) (Dir, error)

	// Chmod sets the permission bits of a file, if the file system has them.
	Chmod(name string, mode uint32) error
}

// ErrNotRegular is returned by FS.OpenRegular for anything other than a regular file.
var ErrNotRegular = errors.New("not a regular file")

// ReadFile reads a whole file. It returns a *LimitError if the file is larger than limit bytes.
func ReadFile(fs vfs.FS, name string, limit int64) ([]byte, error) {
	f, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	return readAll(f, name, limit)
}

// ReadRegular is like ReadFile but uses FS.OpenRegular, for directories that untrusted users can write to.
func ReadRegular(fs FS, name string, limit int64) ([]byte, error) {
	f, err := fs.OpenRegular(name)
	if err != nil {
		return nil, err
	}
	return readAll(f, name, limit)
}

func readAll(f io.ReadCloser, name string, limit int64) ([]byte, error) {
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(b)) > limit {
		return nil, &LimitError{Name: name, Limit: limit}
	}
	return b, nil
}

// WriteFile replaces a file atomically: after a crash, the file has either the old or the new content. It writes
// and syncs a temporary file, renames it, and syncs the directory.
func WriteFile(fs vfs.FS, name string, data []byte) error {
	tmp := name + ".tmp"
	f, err := fs.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(append([]byte(nil), data...))
	if err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil {
		err = fs.Rename(tmp, name)
	}
	if err != nil {
		return err
	}
	return SyncDir(fs, fs.PathDir(name))
}

// SyncDir makes the directory entries of dir durable.
func SyncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	err = d.Sync()
	if cerr := d.Close(); err == nil {
		err = cerr
	}
	return err
}

// LimitError reports that a file exceeds the caller's size limit.
type LimitError struct {
	Name  string
	Limit int64
}

// Error implements error.
func (e *LimitError) Error() string { return "file " + e.Name + " exceeds the size limit" }

// Sleep waits for d and returns nil. If ctx is done first, it returns ctx's error.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
