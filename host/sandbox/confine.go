// Package sandbox irreversibly drops what the process does not need: root, capabilities, file access (Landlock) and
// system calls (seccomp). [ConfineNode] restricts a server according to a [Policy], [ConfineWorker] restricts an
// attachment inspection worker, and [User] switches to an unprivileged user.
//
// The restrictions apply to the whole process and its children, so they are not part of host.Host. Only a program's
// main code may apply them.
package sandbox

import (
	"errors"
	"fmt"
	"os"

	"bsmtpd/host"
)

// Mode selects whether a sandbox feature is used.
type Mode string

// The modes, as spelled in the configuration.
const (
	Auto    Mode = "auto"    // use the feature if the system supports it
	Require Mode = "require" // refuse to start without the feature
	Off     Mode = "off"
)

// Policy selects a node's sandbox features and lists the paths that it needs in addition to system files.
type Policy struct {
	Privileges, Landlock, Seccomp Mode

	ReadPaths []string // readable directories and files; the files may be replaced at run time
	WriteDirs []string // writable directories
	DropDirs  []string // directories in which other users create files of any type
}

// ConfineNode sandboxes a server that has already bound its ports and created its directories. It returns an error
// if a required feature is unavailable.
func ConfineNode(p Policy) (status host.SandboxStatus, err error) {
	status.User, status.Root = host.UserName(os.Geteuid()), os.Geteuid() == 0
	apply := func(key string, mode Mode, enable func() error) (enabled bool, reason string) {
		if mode == Off {
			return false, "node.sandbox." + key + " is off"
		}
		enableErr := enable()
		if enableErr == nil {
			return true, ""
		}
		if mode == Require {
			err = errors.Join(err, fmt.Errorf("node.sandbox.%s is required but unavailable: %w; fix the cause or set it to auto", key, enableErr))
		}
		return false, enableErr.Error()
	}
	status.Unprivileged, status.PrivilegedReason = apply("privileges", p.Privileges, func() error {
		if err := dropCapabilities(); err != nil || !status.Root {
			return err
		}
		return errors.New("running as root, and node.user is not set to another user")
	})
	status.Capabilities = capabilityNames()
	status.Landlock, status.NoLandlockReason = apply("landlock", p.Landlock, func() error {
		v := allowedPaths(p)
		if err := restrictPaths(v); err != nil {
			return err
		}
		status.ReadPaths, status.WritePaths = v.summary()
		return nil
	})
	status.Seccomp, status.NoSeccompReason = apply("seccomp", p.Seccomp, installNodeFilter)
	return status, err
}
