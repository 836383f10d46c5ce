package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"bsmtpd/host"
)

// CheckReadable returns an error if u cannot read a file, or cannot enter a directory. For a missing path it checks
// the closest existing parent. The check runs in a process of that user, so that groups and ACLs count.
func (u User) CheckReadable(name string) error {
	if u.Name == "" {
		return nil
	}
	info, err := os.Stat(name)
	if errors.Is(err, fs.ErrNotExist) && name != filepath.Dir(name) {
		return u.CheckReadable(filepath.Dir(name))
	}
	if err != nil {
		return err
	}
	access := "-r"
	if info.IsDir() {
		access = "-x"
	}
	cmd := exec.Command("/bin/sh", "-c", `test "$1" "$2"`, "sh", access, name)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(u.uid), Gid: uint32(u.gid), Groups: u.groups()}}
	if exit := (*exec.ExitError)(nil); errors.As(cmd.Run(), &exit) { // without a shell, the server finds out when it starts
		return fmt.Errorf("the server's user %s cannot read %s; %s", u.Name, name, u.AccessAdvice(name))
	}
	return nil
}

// Impersonate calls fn as u; see host.Impersonate. Root must not open the files in u's data directory itself, because
// u could replace them with links to root's files.
func (u User) Impersonate(fn func() error) error {
	if u.Name == "" {
		return fn()
	}
	var groups []int
	for _, id := range u.groups() {
		groups = append(groups, int(id))
	}
	return host.Impersonate(u.uid, u.gid, groups, fn)
}

func (u User) groups() (ids []uint32) {
	entry, err := user.LookupId(strconv.Itoa(u.uid))
	if err != nil {
		return nil
	}
	names, _ := entry.GroupIds()
	for _, name := range names {
		if id, err := strconv.ParseUint(name, 10, 32); err == nil {
			ids = append(ids, uint32(id))
		}
	}
	return ids
}
