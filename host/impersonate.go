package host

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// Impersonate calls fn with the given effective user and groups, and then restores those of root. The change applies
// to the whole process.
func Impersonate(uid, gid int, groups []int, fn func() error) error {
	rootGroups, err := syscall.Getgroups()
	if err != nil {
		return err
	}
	rootGID := os.Getegid()
	if err = errors.Join(syscall.Setgroups(groups), syscall.Setegid(gid), syscall.Seteuid(uid)); err != nil {
		err = fmt.Errorf("cannot act as user %s: %w", UserName(uid), err)
	} else {
		err = fn()
	}
	return errors.Join(err, syscall.Seteuid(0), syscall.Setegid(rootGID), syscall.Setgroups(rootGroups))
}
