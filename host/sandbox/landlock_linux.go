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

// Landlock access rights for each kind of path.
const (
	accessRead      = ll.AccessFSReadFile | ll.AccessFSReadDir
	accessExec      = accessRead | ll.AccessFSExecute
	accessOverwrite = ll.AccessFSWriteFile | ll.AccessFSTruncate

	// AccessFSRefer is needed to link Raft log segments into shelf/ and to move a received state store into place.
	accessWrite = accessRead | accessOverwrite | ll.AccessFSMakeReg | ll.AccessFSMakeDir | ll.AccessFSMakeSock | ll.AccessFSRemoveFile | ll.AccessFSRemoveDir | ll.AccessFSRefer
	// Moving a symbolic link or FIFO aside requires the right to create one.
	accessDropDir = accessWrite | ll.AccessFSMakeSym | ll.AccessFSMakeFifo

	fileAccessMask = ll.AccessFSReadFile | ll.AccessFSExecute | accessOverwrite // the other rights apply only to directories
)

// landlockConfig selects all Landlock file restrictions except those on connecting to sockets. The sockets of clamd
// and milters are recreated along with their directories, so restricting them would delay mail.
func landlockConfig() landlock.Config { return landlock.V5.BestEffort() }

// checkLandlock returns an error that explains why Landlock is unusable, or nil if it is usable.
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
	allow(accessOverwrite, "/dev/null", "/proc") // for setWorkerAttrs; a rule cannot name a future process
	return out
}

// restrictPaths denies all threads access to files outside v.
func restrictPaths(v pathSet) error {
	if err := checkLandlock(); err != nil {
		return err
	}
	// Load the root certificates and the local time zone now. Go reads them on first use, from paths that depend on
	// the system and the environment.
	x509.SystemCertPool()
	_ = time.Local.String()

	rules := v.rules()
	if err := dryRunRules(rules, slices.Concat(v.configured, v.write)); err != nil {
		return err
	}
	return landlockConfig().RestrictPaths(rules...)
}

// dryRunRules applies the rules to a disposable thread and checks that names can still be opened, because the
// restriction cannot be undone. On some file systems, such as 9p, Landlock does not recognize an allowed directory.
// Also, a relative path may have no absolute form that this user can traverse.
func dryRunRules(rules []landlock.Rule, names []string) error {
	rulesetFD, _, err := landlock.Config{HandledAccessFS: landlockConfig().HandledAccessFS}.BestEffort().NewRulesetFD(rules...)
	if err != nil {
		return err
	}
	defer unix.Close(rulesetFD)
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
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

// denyAllPaths denies access to all files. It only backs up the worker's seccomp filter, so a kernel without
// Landlock is not an error.
func denyAllPaths() error {
	if checkLandlock() != nil {
		return nil
	}
	return landlockConfig().RestrictPaths()
}
