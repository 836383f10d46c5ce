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

	"golang.org/x/sys/unix"
)

// Barred explains an error about a data directory where the cause is that the user who runs
// this program may not read or write something in it: what that is, whose, and what to type.
// It is nil where the cause is another, and on file systems that are not the system's.
func Barred(files FS, dir string, err error) error {
	if _, real := files.(systemFS); err == nil || !real {
		return nil
	}
	// Some have made text of it.
	if !errors.Is(err, fs.ErrPermission) && !strings.Contains(err.Error(), syscall.EACCES.Error()) {
		return nil
	}
	dir = filepath.Clean(dir)
	var what string
	filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		switch {
		case what != "":
			return fs.SkipAll
		case e != nil && e.IsDir() && (e.Name() == "lost+found" || e.Name() == "logins"): // of others by nature
			return fs.SkipDir
		case err != nil && errors.Is(err, fs.ErrPermission), e != nil && !mine(name, e.IsDir()):
			what = name
			return fs.SkipAll
		}
		return nil
	})
	if what == "" {
		return nil
	}
	return barredFrom(dir, what)
}

// mine reports whether this process may do with a file what a server does.
func mine(name string, folder bool) bool {
	how := uint32(unix.R_OK | unix.W_OK)
	if folder {
		how |= unix.X_OK
	}
	return !errors.Is(unix.Faccessat(unix.AT_FDCWD, name, how, unix.AT_EACCESS), fs.ErrPermission)
}

func barredFrom(dir, what string) error {
	me, group := UserName(os.Geteuid()), groupName(os.Getegid())
	owner, err := ownerOf(what)
	if err != nil { // a folder above it bars the way
		return fmt.Errorf("cannot access %s as user %s; give that user search permission on the parent directories (see namei -l %s)", what, me, what)
	}
	whose, err := ownerOf(dir)
	chown := fmt.Sprintf("chown -R %s:%s %s", me, group, dir)
	switch {
	case owner == os.Geteuid():
		return fmt.Errorf("%s is owned by the current user %s, but its permissions deny access; run: chmod -R u+rwX %s", what, me, dir)
	case err == nil && whose != os.Geteuid() && whose != 0:
		return fmt.Errorf("%s is owned by %s, but this program runs as %s: run it as %s; "+
			"or, to transfer the directory to %s, stop all processes that use it and run as root: %s",
			what, UserName(owner), me, UserName(whose), me, chown)
	}
	return fmt.Errorf("%s is owned by %s, but this program runs as %s; no data was lost. Run as root: %s", what, UserName(owner), me, chown)
}

func ownerOf(name string) (uid int, err error) {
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

// UserName is the name of a user, or his number.
func UserName(uid int) string {
	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		return u.Username
	}
	return strconv.Itoa(uid)
}

func groupName(gid int) string {
	if g, err := user.LookupGroupId(strconv.Itoa(gid)); err == nil {
		return g.Name
	}
	return strconv.Itoa(gid)
}
