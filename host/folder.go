package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// Folder is a directory that was opened in one where strangers may put things. It stays
// the same directory whatever its name comes to mean, and no link in it is followed.
type Folder interface {
	List() ([]string, error)
	Stat(name string) (fs.FileInfo, error)

	// Write replaces a file as WriteFile does.
	Write(name string, data []byte) error
	// Take moves what is called name in the directory around the folder into it.
	Take(name, as string) error
	// RemoveAll removes a file, or a directory with what is in it.
	RemoveAll(name string) error

	Close() error
}

// ErrLink is OpenFolder's answer to a link to a directory.
var ErrLink = errors.New("a symbolic link, which is not followed")

// heldFolder is a Folder of the system. Both directories are held open, and names are
// looked up in them alone.
type heldFolder struct {
	around *os.File
	dir    *os.Root
	self   *os.File // dir as a file, for syncing it and for moving into it
}

var _ Folder = (*heldFolder)(nil)

// OpenFolder looks at the name after it has opened the directory: if it is that directory's
// own, it was no link when it was opened either.
func (systemFS) OpenFolder(around, name string) (Folder, error) {
	root, err := os.OpenRoot(around)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if err := root.Mkdir(name, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	f, held, err := hold(root, name)
	named, lerr := root.Lstat(name)
	switch {
	case lerr != nil:
		err = lerr
	case named.Mode()&fs.ModeSymlink != 0 || err == nil && !os.SameFile(held, named):
		to, _ := root.Readlink(name)
		err = fmt.Errorf("%s is %w (target %q)", filepath.Join(around, name), ErrLink, to)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// hold opens a directory and the one around it. What it gives is to be closed after an
// error, too.
func hold(root *os.Root, name string) (f *heldFolder, info fs.FileInfo, err error) {
	f = &heldFolder{}
	if f.dir, err = root.OpenRoot(name); err != nil {
		return f, nil, err
	}
	if f.self, err = f.dir.Open("."); err != nil {
		return f, nil, err
	}
	if f.around, err = root.Open("."); err != nil {
		return f, nil, err
	}
	info, err = f.self.Stat()
	return f, info, err
}

func (f *heldFolder) List() ([]string, error) {
	d, err := f.dir.Open(".")
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return d.Readdirnames(-1)
}

func (f *heldFolder) Stat(name string) (fs.FileInfo, error) { return f.dir.Lstat(name) }

func (f *heldFolder) Write(name string, data []byte) error {
	tmp := name + ".tmp"
	if err := f.dir.RemoveAll(tmp); err != nil {
		return err
	}
	// O_EXCL: a link that somebody has put there since is not written through.
	w, err := f.dir.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
	if err != nil {
		return err
	}
	_, err = w.Write(data)
	if err == nil {
		err = w.Sync()
	}
	if err = errors.Join(err, w.Close()); err == nil {
		err = f.dir.Rename(tmp, name)
	}
	if err != nil {
		return err
	}
	return f.self.Sync()
}

func (f *heldFolder) Take(name, as string) error {
	if err := unix.Renameat(int(f.around.Fd()), name, int(f.self.Fd()), as); err != nil {
		return &os.LinkError{Op: "rename", Old: filepath.Join(f.around.Name(), name), New: filepath.Join(f.self.Name(), as), Err: err}
	}
	return f.self.Sync()
}

func (f *heldFolder) RemoveAll(name string) error { return f.dir.RemoveAll(name) }

func (f *heldFolder) Close() error {
	var errs []error
	if f.dir != nil {
		errs = append(errs, f.dir.Close())
	}
	for _, d := range []*os.File{f.self, f.around} {
		if d != nil {
			errs = append(errs, d.Close())
		}
	}
	return errors.Join(errs...)
}

// madeFolder is a Folder in memory, where there are neither links nor strangers.
type madeFolder struct {
	fs          vfs.FS
	around, dir string
}

var _ Folder = madeFolder{}

func (m madeFS) OpenFolder(around, name string) (Folder, error) {
	f := madeFolder{m.FS, around, m.PathJoin(around, name)}
	return f, m.MkdirAll(f.dir, 0o750)
}

func (f madeFolder) List() ([]string, error) { return f.fs.List(f.dir) }

func (f madeFolder) Stat(name string) (fs.FileInfo, error) {
	return f.fs.Stat(f.fs.PathJoin(f.dir, name))
}

func (f madeFolder) Write(name string, data []byte) error {
	return WriteFile(f.fs, f.fs.PathJoin(f.dir, name), data)
}

func (f madeFolder) Take(name, as string) error {
	if err := f.fs.Rename(f.fs.PathJoin(f.around, name), f.fs.PathJoin(f.dir, as)); err != nil {
		return err
	}
	return SyncDir(f.fs, f.dir)
}

func (f madeFolder) RemoveAll(name string) error { return f.fs.RemoveAll(f.fs.PathJoin(f.dir, name)) }

func (f madeFolder) Close() error { return nil }
