package host

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// InheritOwner returns a file system in which everything that root creates under dir gets the owner of its parent
// directory. A one-time task run as root, such as restoring a backup, must not lock out the server's user.
// InheritOwner returns fsys unchanged if the process is not root or fsys is not the real file system.
func InheritOwner(fsys FS, dir string) FS {
	if _, isSystem := fsys.(systemFS); !isSystem || os.Geteuid() != 0 {
		return fsys
	}
	return chownFS{fsys, filepath.Clean(dir)}
}

// chownFS is the FS that InheritOwner returns.
type chownFS struct {
	FS
	dir string
}

// Create implements vfs.FS.
func (c chownFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := c.FS.Create(name, category)
	return chownOpened(c, name, f, err)
}

// OpenReadWrite implements vfs.FS.
func (c chownFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := c.FS.OpenReadWrite(name, category, o...)
	return chownOpened(c, name, f, err)
}

// Lock implements vfs.FS. A process loses its lock when it closes any descriptor of the file, so the owner of a new
// file is set before locking, and an existing file keeps its owner.
func (c chownFS) Lock(name string) (io.Closer, error) {
	if _, err := os.Lstat(name); errors.Is(err, fs.ErrNotExist) {
		f, err := c.Create(name, vfs.WriteCategoryUnspecified)
		if err == nil {
			err = f.Close()
		}
		if err != nil {
			return nil, err
		}
	}
	return c.FS.Lock(name)
}

func chownOpened(c chownFS, name string, f vfs.File, err error) (vfs.File, error) {
	if err == nil {
		if err = c.chown(name); err != nil {
			err = errors.Join(err, f.Close())
		}
	}
	return f, err
}

// MkdirAll implements vfs.FS.
func (c chownFS) MkdirAll(dir string, mode os.FileMode) error {
	var created []string // missing directories, innermost first
	for d := filepath.Clean(dir); ; d = filepath.Dir(d) {
		if _, err := os.Lstat(d); !errors.Is(err, fs.ErrNotExist) || d == filepath.Dir(d) {
			break
		}
		created = append(created, d)
	}
	err := c.FS.MkdirAll(dir, mode)
	for i := len(created) - 1; i >= 0 && err == nil; i-- {
		err = c.chown(created[i])
	}
	return err
}

// chown gives a newly created file or directory the owner of its parent directory. A user with write access to the
// parent could have replaced the entry with a link to take over another file. Therefore only directories and
// regular files with a single hard link are changed, and symbolic links are not followed.
func (c chownFS) chown(name string) error {
	if name = filepath.Clean(name); name != c.dir && !strings.HasPrefix(name, c.dir+"/") {
		return nil
	}
	var parent, st unix.Stat_t
	if err := unix.Stat(filepath.Dir(name), &parent); err != nil {
		return &os.PathError{Op: "stat", Path: filepath.Dir(name), Err: err}
	}
	fd, err := unix.Open(name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ELOOP) {
		return nil
	}
	if err != nil {
		return &os.PathError{Op: "open", Path: name, Err: err}
	}
	defer unix.Close(fd)
	if err := unix.Fstat(fd, &st); err != nil {
		return &os.PathError{Op: "stat", Path: name, Err: err}
	}
	fileType := st.Mode & unix.S_IFMT
	if st.Uid == parent.Uid && st.Gid == parent.Gid || fileType != unix.S_IFDIR && (fileType != unix.S_IFREG || st.Nlink != 1) {
		return nil
	}
	err = unix.Fchown(fd, int(parent.Uid), int(parent.Gid))
	// restricted root, or a file system without owners
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOTSUP) {
		return nil
	}
	return err
}
