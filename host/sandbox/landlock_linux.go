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
	accessRead      = ll.AccessFSReadFile | ll.AccessFSReadDir
	accessExec      = accessRead | ll.AccessFSExecute
	accessOverwrite = ll.AccessFSWriteFile | ll.AccessFSTruncate

	// Refer: files of the log are linked into the shelf, and rows that came are moved into place.
	accessWrite = accessRead | accessOverwrite | ll.AccessFSMakeReg | ll.AccessFSMakeDir | ll.AccessFSMakeSock | ll.AccessFSRemoveFile | ll.AccessFSRemoveDir | ll.AccessFSRefer
	// To set aside a link or a pipe is to make one.
	accessDropDir = accessWrite | ll.AccessFSMakeSym | ll.AccessFSMakeFifo

	fileAccessMask = ll.AccessFSReadFile | ll.AccessFSExecute | accessOverwrite // the others are for folders only
)

// landlockConfig is all that landlock knows of files, and not of sockets: those of clamd and milters come
// and go with their folders, and mail would wait.
func landlockConfig() landlock.Config { return landlock.V5.BestEffort() }

// checkLandlock says why this kernel's is of no use.
func checkLandlock() error {
	if err := checkProcTasks(); err != nil {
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

func (v pathSet) rules() (out []landlock.Rule) {
	allow := func(access landlock.AccessFSSet, names ...string) {
		for _, name := range names {
			allowed := access
			if !isDir(name) {
				allowed &= fileAccessMask
			}
			out = append(out, landlock.PathAccess(allowed, name).IgnoreIfMissing())
		}
	}
	allow(accessRead, v.read...)
	allow(accessExec, v.exec...)
	allow(accessWrite, v.write...)
	allow(accessDropDir, v.drop...)
	allow(accessOverwrite, "/dev/null", "/proc") // see setWorkerAttrs; no rule can name a process that is still to come
	return out
}

// restrictPaths takes all other files from all threads.
func restrictPaths(v pathSet) error {
	if err := checkLandlock(); err != nil {
		return err
	}
	// Go reads these once, when they are first needed, from wherever system and environment say.
	x509.SystemCertPool()
	_ = time.Local.String()

	rules := v.rules()
	if err := dryRunRules(rules, slices.Concat(v.configured, v.write)); err != nil {
		return err
	}
	return landlockConfig().RestrictPaths(rules...)
}

// dryRunRules tries the rules on a thread of its own, for there is no way back: on some file systems,
// such as 9p, landlock does not know a folder again, and a relative name may have no whole one that this user can follow.
func dryRunRules(rules []landlock.Rule, names []string) error {
	rulesetFD, _, err := landlock.Config{HandledAccessFS: landlockConfig().HandledAccessFS}.BestEffort().NewRulesetFD(rules...)
	if err != nil {
		return err
	}
	defer unix.Close(rulesetFD)
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		err := errors.Join(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), ll.LandlockRestrictSelf(rulesetFD, 0))
		for _, name := range names {
			f, openErr := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
			if openErr == nil {
				f.Close()
			} else if errors.Is(openErr, fs.ErrPermission) && unix.Access(name, unix.R_OK) == nil {
				err = fmt.Errorf("landlock would block access to %s: the file system is unsupported, or this user cannot access a parent directory", name)
			}
		}
		done <- err
	}()
	return <-done
}

// denyAllPaths takes all files. It is a second wall behind the cell's filter, so a kernel without it is no news.
func denyAllPaths() error {
	if checkLandlock() != nil {
		return nil
	}
	return landlockConfig().RestrictPaths()
}
