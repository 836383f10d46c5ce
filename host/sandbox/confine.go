// Package sandbox takes from this process, for good, what it does not need: root, capabilities,
// files (landlock) and system calls (seccomp).
//
// All of it holds for the whole process and for its children, so it is no part of a host.Host:
// only a main may call it.
package sandbox

import (
	"errors"
	"fmt"
	"os"

	"bsmtpd/host"
)

// Mode says whether one part of the confinement is to be.
type Mode string

// As the configuration writes them.
const (
	Auto    Mode = "auto"    // where the system can
	Require Mode = "require" // or the node does not start
	Off     Mode = "off"
)

// Policy is what a node wants, and what it needs of the files beside the system's own.
type Policy struct {
	Privileges, Landlock, Seccomp Mode

	ReadPaths []string // files, which may be replaced, and folders
	WriteDirs []string // folders
	DropDirs  []string // folders into which others put things, of any kind
}

// ConfineNode confines a server that has bound its ports and made its folders. An error: what is
// required cannot be had.
func ConfineNode(p Policy) (status host.SandboxStatus, err error) {
	status.User, status.Root = host.UserName(os.Geteuid()), os.Geteuid() == 0
	apply := func(key string, mode Mode, enable func() error) (enabled bool, reason string) {
		if mode == Off {
			return false, "node.confine." + key + " is off"
		}
		enableErr := enable()
		if enableErr == nil {
			return true, ""
		}
		if mode == Require {
			err = errors.Join(err, fmt.Errorf("node.confine.%s is required but unavailable: %w; fix the cause or set it to auto", key, enableErr))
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
