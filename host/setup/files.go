// Package setup has the operating system calls for setting up a server: files for the server's user, advice about
// their permissions, the machine's addresses, and stopping the systemd service.
package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
)

// User is the system user that the server runs as. The zero User stands for the current user, whose files need no
// change of ownership.
type User struct {
	Name     string
	uid, gid int
}

// ServerUser returns the user that root sets up a server for: the named user or, if name is empty, the owner of the
// data directory or of its closest existing parent. It returns the zero User if that is root, or if the caller is not.
func ServerUser(name, dataDir string) (User, error) {
	if os.Geteuid() != 0 {
		return User{}, nil
	}
	if name == "" {
		info, err := os.Stat(dataDir)
		for dir := dataDir; errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir); {
			dir = filepath.Dir(dir)
			info, err = os.Stat(dir)
		}
		if err != nil {
			return User{}, err
		}
		name = strconv.Itoa(int(info.Sys().(*syscall.Stat_t).Uid))
	}
	u, err := LookupUser(name)
	if err != nil || u.uid == 0 {
		return User{}, err
	}
	return u, nil
}

// LookupUser returns the user with the given name or UID.
func LookupUser(name string) (User, error) {
	u := User{Name: name}
	entry, err := user.Lookup(name)
	if uid, notNumeric := strconv.Atoi(name); err != nil && notNumeric == nil {
		u.uid, u.gid = uid, uid // as node.user does for a UID without a passwd entry
		entry, _ = user.LookupId(name)
	} else if err != nil {
		return User{}, fmt.Errorf("look up the server's user: %w", err)
	}
	if entry != nil {
		u.Name = entry.Username
		u.uid, _ = strconv.Atoi(entry.Uid) // always numeric on Unix
		u.gid, _ = strconv.Atoi(entry.Gid)
	}
	return u, nil
}

// IsCurrent reports whether this process runs as u.
func (u User) IsCurrent() bool { return u.Name == "" || u.uid == os.Geteuid() }

// Resolve returns the absolute form of a path. If the path exists, symbolic links are followed.
func Resolve(name string) (string, error) {
	if target, err := filepath.EvalSymlinks(name); err == nil {
		name = target
	}
	return Abs(name)
}

// Abs returns the absolute form of a path.
func Abs(name string) (string, error) { return filepath.Abs(name) }

// MakeDataDir creates a missing directory that only u can access.
func (u User) MakeDataDir(dir string) error { return u.makeDir(dir, u.uid, 0o700) }

// MakePickupDir creates a missing directory in which all users can leave files for u.
func (u User) MakePickupDir(dir string) error { return u.makeDir(dir, u.uid, fs.ModeSticky|0o733) }

// MakeConfigDir creates a missing directory that u can read but not change. It returns an error if the caller cannot
// create files there.
func (u User) MakeConfigDir(dir string) error {
	if err := u.makeDir(dir, -1, 0o750); err != nil {
		return err
	}
	const writeAndSearch = 0o3
	if err := syscall.Access(dir, writeAndSearch); err != nil {
		return &fs.PathError{Op: "write to", Path: dir, Err: err}
	}
	return nil
}

// makeDir prepares the directory under a temporary name, so that it never exists with the wrong owner.
func (u User) makeDir(dir string, uid int, mode fs.FileMode) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := (User{}).makeDir(filepath.Dir(dir), -1, 0o755); err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(filepath.Dir(dir), "."+filepath.Base(dir)+"-")
	if err != nil {
		return fmt.Errorf("create %s: %w", dir, errors.Unwrap(err))
	}
	defer os.Remove(tmp)
	f, err := os.OpenFile(tmp, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	if err := errors.Join(u.setAccess(f, uid, mode), f.Close()); err != nil {
		return err
	}
	return errors.Join(os.Rename(tmp, dir), syncDir(filepath.Dir(dir)))
}

func (u User) setAccess(f *os.File, uid int, mode fs.FileMode) error {
	if u.Name != "" {
		if err := f.Chown(uid, u.gid); err != nil {
			return err
		}
	}
	return f.Chmod(mode)
}

// WriteFile atomically creates or replaces a file that u can read but not change, and that others cannot read.
func (u User) WriteFile(name string, data []byte) error {
	f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+"-")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	mode := fs.FileMode(0o640)
	if u.Name == "" {
		mode = 0o600
	}
	_, err = f.Write(data)
	if err := errors.Join(err, u.setAccess(f, -1, mode), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return err
	}
	return syncDir(filepath.Dir(name))
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
