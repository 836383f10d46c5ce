// Package host is the interface to the operating system: the network, DNS, files, child processes
// and randomness. All I/O of the server goes through a Host, which package node passes to each
// component. [System] provides the real one; simulations supply their own. Code that calls the
// operating system belongs here.
//
// Time is not part of a Host. Service packages use package time, which testing/synctest can fake,
// and state packages take the time as an argument.
//
// Sub-package:
//
//	sandbox  drops privileges and restricts file access and system calls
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

// Host is one machine as its programs see it.
type Host struct {
	Net Net
	DNS DNS
	FS  FS

	// Name is the host's full name; "localhost" where it is not known.
	Name func() string

	// MaxOpenFiles is how many files and connections this process may have open.
	// nil: nobody knows.
	MaxOpenFiles func() uint64

	// StartWorker starts this program once more, as a process that only looks into files (WorkerFlag), and
	// gives its input and output. Close ends it, and tells how it ended. nil: there are no
	// processes, as in a simulation.
	StartWorker func() (io.ReadWriteCloser, error)

	// KeyCommand runs the command that gives the operator's key, and returns what it prints.
	KeyCommand func(command string) ([]byte, error)

	// Rand gives each named part of the program its own stream of chance, so
	// that one part drawing more does not change another. In production the
	// stream is cryptographically strong.
	Rand func(name string) *rand.Rand
}

// Net opens sockets. Networks and addresses are as in package net.
type Net interface {
	Listen(network, address string) (net.Listener, error)

	// ListenPacket opens a socket for datagrams. An answer that is written to the
	// address which came with a datagram leaves from the one that was asked.
	ListenPacket(network, address string) (net.PacketConn, error)

	// Dial connects. local is the source address, or the zero Addr for any.
	Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error)
}

// FS is the file system: pebble's interface, and what else the product needs.
type FS interface {
	vfs.FS

	// InodesFree gives the free inodes of path's file system and their number.
	// total 0: the file system does not count them.
	InodesFree(path string) (free, total uint64, err error)

	// Watch sends a value some time after anything in dir has changed. A hint:
	// changes can be merged or missed, so look at the directory from time to
	// time as well. Close ends it.
	Watch(dir string) (changed <-chan struct{}, stop io.Closer, err error)

	// OpenRegular opens a regular file in a directory where strangers may put
	// things: not a link, wherever it points, and nothing that would block, such
	// as a pipe. For those the error is ErrNotRegular.
	OpenRegular(name string) (io.ReadCloser, error)

	// OpenOwned is OpenPlain for files whose owner counts.
	OpenOwned(name string) (*OwnedFile, error)

	// OpenSubdir opens the directory called name in a directory where strangers may put
	// things, and makes it if it is not there. For a link, wherever it points, the error
	// is ErrSymlink.
	OpenSubdir(parent, name string) (Dir, error)

	// Chmod sets the permission bits of a file, where the system has them.
	Chmod(name string, mode uint32) error
}

// ErrNotRegular is OpenPlain's answer to what is no regular file.
var ErrNotRegular = errors.New("not a regular file")

// ReadFile reads a whole file of at most limit bytes.
func ReadFile(fs vfs.FS, name string, limit int64) ([]byte, error) {
	f, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	return readAll(f, name, limit)
}

// ReadRegular is ReadFile for a directory where strangers may put things.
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

// WriteFile replaces a file so that after a crash the old or the new content is
// there, never a part: temporary file, fsync, rename, fsync of the directory.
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

// SyncDir makes the names in dir durable.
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

// LimitError says that a file is larger than its reader takes.
type LimitError struct {
	Name  string
	Limit int64
}

func (e *LimitError) Error() string { return "file " + e.Name + " exceeds the size limit" }

// Sleep waits for d or until ctx ends, and then returns ctx's error.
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
