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

// Dir is an open subdirectory of a directory that untrusted users can write to. It refers to the same directory
// even if its name is later replaced, and it does not follow symbolic links inside it.
type Dir interface {
	List() ([]string, error)
	Stat(name string) (fs.FileInfo, error)

	// Write replaces a file atomically, as WriteFile does.
	Write(name string, data []byte) error
	// MoveIn moves the entry name from the parent directory into this directory as newName.
	MoveIn(name, newName string) error
	// RemoveAll removes a file, or a directory and its contents.
	RemoveAll(name string) error

	Close() error
}

// ErrSymlink is returned by FS.OpenSubdir if the name is a symbolic link.
var ErrSymlink = errors.New("a symbolic link, which is not followed")

// systemDir is a Dir on the real file system. It keeps the directory and its parent open and resolves names only
// relative to them.
type systemDir struct {
	parent *os.File
	dir    *os.Root
	file   *os.File // dir opened as a file, for fsync and renameat
}

var _ Dir = (*systemDir)(nil)

// OpenSubdir implements FS. It calls Lstat after opening the directory: if the name refers directly to the opened
// directory, the open was not redirected by a symbolic link.
func (systemFS) OpenSubdir(parent, name string) (Dir, error) {
	root, err := os.OpenRoot(parent)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if err := root.Mkdir(name, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	d, openedInfo, err := openSystemDir(root, name)
	nameInfo, lerr := root.Lstat(name)
	switch {
	case lerr != nil:
		err = lerr
	case nameInfo.Mode()&fs.ModeSymlink != 0 || err == nil && !os.SameFile(openedInfo, nameInfo):
		target, _ := root.Readlink(name)
		err = fmt.Errorf("%s is %w (target %q)", filepath.Join(parent, name), ErrSymlink, target)
	}
	if err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// openSystemDir opens the subdirectory name and its parent root. The caller must close d even after an error.
func openSystemDir(root *os.Root, name string) (d *systemDir, info fs.FileInfo, err error) {
	d = &systemDir{}
	if d.dir, err = root.OpenRoot(name); err != nil {
		return d, nil, err
	}
	if d.file, err = d.dir.Open("."); err != nil {
		return d, nil, err
	}
	if d.parent, err = root.Open("."); err != nil {
		return d, nil, err
	}
	info, err = d.file.Stat()
	return d, info, err
}

func (d *systemDir) List() ([]string, error) {
	file, err := d.dir.Open(".")
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return file.Readdirnames(-1)
}

func (d *systemDir) Stat(name string) (fs.FileInfo, error) { return d.dir.Lstat(name) }

func (d *systemDir) Write(name string, data []byte) error {
	tmp := name + ".tmp"
	if err := d.dir.RemoveAll(tmp); err != nil {
		return err
	}
	// O_EXCL prevents writing through a link that was created since the removal above.
	w, err := d.dir.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
	if err != nil {
		return err
	}
	_, err = w.Write(data)
	if err == nil {
		err = w.Sync()
	}
	if err = errors.Join(err, w.Close()); err == nil {
		err = d.dir.Rename(tmp, name)
	}
	if err != nil {
		return err
	}
	return d.file.Sync()
}

func (d *systemDir) MoveIn(name, newName string) error {
	if err := unix.Renameat(int(d.parent.Fd()), name, int(d.file.Fd()), newName); err != nil {
		return &os.LinkError{Op: "rename", Old: filepath.Join(d.parent.Name(), name), New: filepath.Join(d.file.Name(), newName), Err: err}
	}
	return d.file.Sync()
}

func (d *systemDir) RemoveAll(name string) error { return d.dir.RemoveAll(name) }

func (d *systemDir) Close() error {
	var errs []error
	if d.dir != nil {
		errs = append(errs, d.dir.Close())
	}
	for _, file := range []*os.File{d.file, d.parent} {
		if file != nil {
			errs = append(errs, file.Close())
		}
	}
	return errors.Join(errs...)
}

// memDir is a Dir on an in-memory file system, which has no symbolic links or untrusted users.
type memDir struct {
	fs          vfs.FS
	parent, dir string
}

var _ Dir = memDir{}

func (m memFS) OpenSubdir(parent, name string) (Dir, error) {
	d := memDir{m.FS, parent, m.PathJoin(parent, name)}
	return d, m.MkdirAll(d.dir, 0o750)
}

func (d memDir) List() ([]string, error) { return d.fs.List(d.dir) }

func (d memDir) Stat(name string) (fs.FileInfo, error) {
	return d.fs.Stat(d.fs.PathJoin(d.dir, name))
}

func (d memDir) Write(name string, data []byte) error {
	return WriteFile(d.fs, d.fs.PathJoin(d.dir, name), data)
}

func (d memDir) MoveIn(name, newName string) error {
	if err := d.fs.Rename(d.fs.PathJoin(d.parent, name), d.fs.PathJoin(d.dir, newName)); err != nil {
		return err
	}
	return SyncDir(d.fs, d.dir)
}

func (d memDir) RemoveAll(name string) error { return d.fs.RemoveAll(d.fs.PathJoin(d.dir, name)) }

func (d memDir) Close() error { return nil }
