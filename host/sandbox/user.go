package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"bsmtpd/host"
)

// User is a system user that the process can switch to.
type User struct {
	Name     string
	uid, gid int
	groups   []int
}

// TargetUser looks up a user by name or UID. It returns nil if the process already runs as that user. A UID without
// a passwd entry, as is common in containers, is also used as the GID.
func TargetUser(name string) (*User, error) {
	u, err := lookupUser(name)
	switch {
	case err != nil:
		return nil, err
	case u.uid == os.Geteuid():
		return nil, nil
	case os.Geteuid() != 0:
		return nil, fmt.Errorf("only root can switch to user %s; start the server as that user or as root, or remove the setting", name)
	}
	return u, nil
}

func lookupUser(name string) (*User, error) {
	entry, err := user.Lookup(name)
	if uid, nerr := strconv.ParseUint(name, 10, 31); err != nil && nerr == nil {
		if entry, err = user.LookupId(name); err != nil {
			return &User{Name: name, uid: int(uid), gid: int(uid)}, nil
		}
	}
	if errors.As(err, new(user.UnknownUserError)) {
		return nil, fmt.Errorf("system user %q does not exist; create it with: useradd --system --user-group --no-create-home NAME", name)
	}
	if err != nil {
		return nil, err
	}
	groups, err := entry.GroupIds()
	if err != nil {
		return nil, fmt.Errorf("look up groups of %s: %w", name, err)
	}
	var ids []int
	for _, text := range append([]string{entry.Uid, entry.Gid}, groups...) {
		id, err := strconv.Atoi(text)
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return &User{Name: name, uid: ids[0], gid: ids[1], groups: ids[2:]}, nil
}

// CreateDir creates dir with u as its owner, unless the path exists. The user may lack permission to create it
// after the switch.
func (u *User) CreateDir(dir string) (created bool, err error) {
	dir = filepath.Clean(dir)
	if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return false, err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return false, err
	}
	return true, os.Lchown(dir, u.uid, u.gid)
}

// Switch changes from root to u. The process keeps the capability to bind privileged ports until ConfineNode drops
// it.
func (u *User) Switch() error {
	if err := withBindCapability(u.setIDs); err != nil {
		return fmt.Errorf("cannot switch to user %s: %w", u.Name, err)
	}
	return nil
}

func (u *User) setIDs() error {
	if err := syscall.Setgroups(u.groups); err != nil {
		return err
	}
	if err := syscall.Setgid(u.gid); err != nil {
		return err
	}
	return syscall.Setuid(u.uid)
}

// Impersonate calls fn as u; see host.Impersonate.
func (u *User) Impersonate(fn func() error) error {
	return host.Impersonate(u.uid, u.gid, u.groups, fn)
}
