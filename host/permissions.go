package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"unicode"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// ExplainPermissionError explains an err that was caused by the current user lacking access to something in the
// data directory dir. The result names the path, its owner and a command that fixes the problem. It is nil if err
// has another cause or fsys is not the real file system.
func ExplainPermissionError(fsys FS, dir string, err error) error {
	if _, isSystem := fsys.(systemFS); err == nil || !isSystem {
		return nil
	}
	if !errors.Is(err, fs.ErrPermission) && !mentionsEACCES(err) {
		return nil
	}
	dir = filepath.Clean(dir)
	if denied := findDenied(dir); denied != "" {
		return permissionError(dir, denied)
	}
	return nil
}

// findDenied returns the first path in the tree at dir that this process may not read and write, or "".
func findDenied(dir string) (deniedPath string) {
	filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		switch {
		case deniedPath != "":
			return fs.SkipAll
		case e != nil && e.IsDir() && (e.Name() == "lost+found" || e.Name() == "logins"): // normally owned by other users
			return fs.SkipDir
		case err != nil && errors.Is(err, fs.ErrPermission), e != nil && !canAccess(name, e.IsDir()):
			deniedPath = name
			return fs.SkipAll
		}
		return nil
	})
	return deniedPath
}

// CheckWritable returns an error, as ExplainPermissionError does, unless this process may write to dir and to
// everything in the named subdirectories. Missing subdirectories are ignored.
func CheckWritable(fsys FS, dir string, subdirs ...string) error {
	if _, isSystem := fsys.(systemFS); !isSystem {
		return nil
	}
	if dir = filepath.Clean(dir); !canAccess(dir, true) {
		return permissionError(dir, dir)
	}
	for _, sub := range subdirs {
		if denied := findDenied(filepath.Join(dir, sub)); denied != "" {
			return permissionError(dir, denied)
		}
	}
	return nil
}

// CheckCanCreate returns an error if this process may not write to dir or, if dir is missing, to its parent. A
// missing parent is accepted, because a service manager may create it.
func CheckCanCreate(fsys FS, dir string) error {
	if _, err := fsys.Stat(dir); err == nil {
		return CheckWritable(fsys, dir)
	}
	if _, isSystem := fsys.(systemFS); isSystem && !canAccess(filepath.Dir(filepath.Clean(dir)), true) {
		return fmt.Errorf("user %s cannot create %s; make its parent directory writable for that user", UserName(os.Geteuid()), dir)
	}
	return nil
}

// OwnerName returns the user who owns name or, if name is missing or inaccessible, its parent directory. It returns "" if neither
// exists.
func OwnerName(fsys FS, name string) string {
	if _, isSystem := fsys.(systemFS); isSystem {
		for _, name := range []string{name, filepath.Dir(filepath.Clean(name))} {
			if info, err := os.Stat(name); err == nil {
				return UserName(int(info.Sys().(*syscall.Stat_t).Uid))
			}
		}
	}
	return ""
}

// canAccess reports whether this process may read and write name and, if it is a directory, search it.
func canAccess(name string, isDir bool) bool {
	mode := uint32(unix.R_OK | unix.W_OK)
	if isDir {
		mode |= unix.X_OK
	}
	return !errors.Is(unix.Faccessat(unix.AT_FDCWD, name, mode, unix.AT_EACCESS), fs.ErrPermission)
}

func permissionError(dir, deniedPath string) error {
	currentUser, group := UserName(os.Geteuid()), GroupName(os.Getegid())
	owner, err := fileOwner(deniedPath)
	if err != nil { // a parent directory denies access
		return fmt.Errorf("cannot access %s as user %s; give that user search permission on the parent directories (see namei -l %s)", deniedPath, currentUser, ShellQuote(deniedPath))
	}
	dirOwner, err := fileOwner(dir)
	chown := fmt.Sprintf("chown -R %s:%s %s", currentUser, group, ShellQuote(dir))
	switch {
	case owner == os.Geteuid():
		return fmt.Errorf("%s is owned by the current user %s, but its permissions deny access; run: chmod -R u+rwX %s", deniedPath, currentUser, ShellQuote(dir))
	case err == nil && dirOwner != os.Geteuid() && dirOwner != 0:
		return fmt.Errorf("%s is owned by %s, but this program runs as %s: run it as %s; "+
			"or, to transfer the directory to %s, stop all processes that use it and run as root: %s",
			deniedPath, UserName(owner), currentUser, UserName(dirOwner), currentUser, chown)
	}
	return fmt.Errorf("%s is owned by %s, but this program runs as %s; no data was lost. Run as root: %s", deniedPath, UserName(owner), currentUser, chown)
}

// ShellQuote quotes word for a shell if it contains special characters.
func ShellQuote(word string) string {
	if !strings.ContainsFunc(word, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_=./:,@+", r)
	}) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

func fileOwner(name string) (uid int, err error) {
	info, err := os.Lstat(name)
	if err != nil {
		return 0, err
	}
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	return int(s.Uid), nil
}

// UserName returns the name of the user uid, or the number if the user has no name.
func UserName(uid int) string {
	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		return u.Username
	}
	return strconv.Itoa(uid)
}

// GroupName returns the name of the group gid, or the number if the group has no name.
func GroupName(gid int) string {
	if g, err := user.LookupGroupId(strconv.Itoa(gid)); err == nil {
		return g.Name
	}
	return strconv.Itoa(gid)
}

// MakePrivate makes an open file accessible only to its owner. Unlike FS.Chmod, it cannot be redirected by a symbolic
// link. It does nothing on a file system without permission bits.
func MakePrivate(f vfs.File) error {
	if f.Fd() == vfs.InvalidFd {
		return nil
	}
	err := unix.Fchmod(int(f.Fd()), 0o600)
	if errors.Is(err, unix.EPERM) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return os.NewSyscallError("fchmod", err)
}
