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

// Want says whether one part of the confinement is to be.
type Want string

// As the configuration writes them.
const (
	Auto    Want = "auto"    // where the system can
	Require Want = "require" // or the node does not start
	Off     Want = "off"
)

// Plan is what a node wants, and what it needs of the files beside the system's own.
type Plan struct {
	Privileges, Landlock, Seccomp Want

	Read  []string // files, which may be replaced, and folders
	Write []string // folders
	Drop  []string // folders into which others put things, of any kind
}

// Node confines a server that has bound its ports and made its folders. An error: what is
// required cannot be had.
func Node(p Plan) (c host.Confinement, err error) {
	c.User, c.Root = host.UserName(os.Geteuid()), os.Geteuid() == 0
	part := func(key string, want Want, do func() error) (done bool, whyNot string) {
		if want == Off {
			return false, "node.confine." + key + " is off"
		}
		failed := do()
		if failed == nil {
			return true, ""
		}
		if want == Require {
			err = errors.Join(err, fmt.Errorf("node.confine.%s is required but unavailable: %w; fix the cause or set it to auto", key, failed))
		}
		return false, failed.Error()
	}
	c.Unprivileged, c.WhyPrivileged = part("privileges", p.Privileges, func() error {
		if err := dropCapabilities(); err != nil || !c.Root {
			return err
		}
		return errors.New("running as root, and node.user is not set to another user")
	})
	c.Capabilities = capabilityNames()
	c.Landlock, c.WhyNoLandlock = part("landlock", p.Landlock, func() error {
		v := viewOf(p)
		if err := seeOnly(v); err != nil {
			return err
		}
		c.Reads, c.Writes = v.told()
		return nil
	})
	c.Seccomp, c.WhyNoSeccomp = part("seccomp", p.Seccomp, filterNode)
	return c, err
}
