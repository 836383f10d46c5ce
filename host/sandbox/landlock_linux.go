package sandbox

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/landlock-lsm/go-landlock/landlock"
	ll "github.com/landlock-lsm/go-landlock/landlock/syscall"
	"golang.org/x/sys/unix"
)

// What may be done, by the kind of place.
const (
	toRead = ll.AccessFSReadFile | ll.AccessFSReadDir
	toRun  = toRead | ll.AccessFSExecute
	toFill = ll.AccessFSWriteFile | ll.AccessFSTruncate

	// Refer: files of the log are linked into the shelf, and rows that came are moved into place.
	toWrite = toRead | toFill | ll.AccessFSMakeReg | ll.AccessFSMakeDir | ll.AccessFSMakeSock | ll.AccessFSRemoveFile | ll.AccessFSRemoveDir | ll.AccessFSRefer
	// To set aside a link or a pipe is to make one.
	toTidy = toWrite | ll.AccessFSMakeSym | ll.AccessFSMakeFifo

	onFiles = ll.AccessFSReadFile | ll.AccessFSExecute | toFill // the others are for folders only
)

// allFiles is all that landlock knows of files, and not of sockets: those of clamd and milters come
// and go with their folders, and mail would wait.
func allFiles() landlock.Config { return landlock.V5.BestEffort() }

// hasLandlock says why this kernel's is of no use.
func hasLandlock() error {
	if err := hasThreads(); err != nil {
		return err
	}
	switch version, err := ll.LandlockGetABIVersion(); {
	case errors.Is(err, unix.EOPNOTSUPP):
		return errors.New("landlock is disabled: add it to lsm= on the kernel command line")
	case errors.Is(err, unix.ENOSYS):
		return errors.New("landlock is not available in this kernel or container")
	case err != nil:
		return fmt.Errorf("the system call filter of the service or container blocks landlock (%w)", err)
	case version < 2:
		return errors.New("landlock needs Linux 5.19 or later to move files between directories")
	}
	return nil
}

func (v view) rules() (out []landlock.Rule) {
	allow := func(what landlock.AccessFSSet, names ...string) {
		for _, name := range names {
			may := what
			if !isFolder(name) {
				may &= onFiles
			}
			out = append(out, landlock.PathAccess(may, name).IgnoreIfMissing())
		}
	}
	allow(toRead, v.read...)
	allow(toRun, v.run...)
	allow(toWrite, v.write...)
	allow(toTidy, v.drop...)
	allow(toFill, "/dev/null", "/proc") // see introduce; no rule can name a process that is still to come
	return out
}

// seeOnly takes all other files from all threads.
func seeOnly(v view) error {
	if err := hasLandlock(); err != nil {
		return err
	}
	// Go reads these once, when they are first needed, from wherever system and environment say.
	x509.SystemCertPool()
	_ = time.Local.String()

	rules := v.rules()
	if err := rehearse(rules, slices.Concat(v.named, v.write)); err != nil {
		return err
	}
	return allFiles().RestrictPaths(rules...)
}

// rehearse tries the rules on a thread of its own, for there is no way back: on some file systems,
// such as 9p, landlock does not know a folder again, and a relative name may have no whole one that this user can follow.
func rehearse(rules []landlock.Rule, names []string) error {
	set, _, err := landlock.Config{HandledAccessFS: allFiles().HandledAccessFS}.BestEffort().NewRulesetFD(rules...)
	if err != nil {
		return err
	}
	defer unix.Close(set)
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		err := errors.Join(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), ll.LandlockRestrictSelf(set, 0))
		for _, name := range names {
			f, shut := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
			if shut == nil {
				f.Close()
			} else if errors.Is(shut, fs.ErrPermission) && unix.Access(name, unix.R_OK) == nil {
				err = fmt.Errorf("landlock would block access to %s: the file system is unsupported, or this user cannot access a parent directory", name)
			}
		}
		done <- err
	}()
	return <-done
}

// seeNothing takes all files. It is a second wall behind the cell's filter, so a kernel without it is no news.
func seeNothing() error {
	if hasLandlock() != nil {
		return nil
	}
	return allFiles().RestrictPaths()
}
