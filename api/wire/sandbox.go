package wire

import "strings"

// Sandbox is a node's sandbox status: the privileges that it has dropped and the restrictions in effect.
type Sandbox struct {
	User          string   `json:"user" doc:"the user that the process runs as"`
	Root          bool     `json:"root"`
	Capabilities  []string `json:"capabilities" doc:"remaining Linux capabilities, such as net_bind_service"`
	Unprivileged  bool     `json:"unprivileged" doc:"the process is not root and has dropped unneeded capabilities"`
	WhyPrivileged string   `json:"why_privileged,omitempty"`
	Landlock      bool     `json:"landlock" doc:"Landlock restricts file access to the paths in reads and writes"`
	WhyNoLandlock string   `json:"why_no_landlock,omitempty"`
	Reads         []string `json:"reads,omitempty" doc:"readable files and directories, subject to file permissions"`
	Writes        []string `json:"writes,omitempty" doc:"writable directories, subject to file permissions"`
	Seccomp       bool     `json:"seccomp" doc:"seccomp restricts the process to the system calls that it needs"`
	WhyNoSeccomp  string   `json:"why_no_seccomp,omitempty"`
}

func (c *Sandbox) isComplete() bool { return c != nil && c.Unprivileged && c.Landlock && c.Seccomp }

// State returns whether the node is sandboxed: "yes", "partly", "no", or "unknown" if c is nil.
func (c *Sandbox) State() string {
	switch {
	case c == nil:
		return "unknown"
	case c.isComplete():
		return "yes"
	case c.Unprivileged || c.Landlock || c.Seccomp:
		return "partly"
	}
	return "no"
}

// describeUser returns the process's user and remaining capabilities.
func (c *Sandbox) describeUser() string {
	switch n := len(c.Capabilities); {
	case n == 0:
		return c.User + ", no capabilities"
	case n > 10 && c.Root:
		return c.User + ", with root's capabilities"
	}
	return c.User + ", with " + strings.Join(c.Capabilities, " ")
}

// MissingFeatures lists the missing sandbox features, each with the reason.
func (c *Sandbox) MissingFeatures() (out []string) {
	if c == nil {
		return nil
	}
	if !c.Unprivileged {
		out = append(out, "privileged: "+c.WhyPrivileged)
	}
	if !c.Landlock {
		out = append(out, "no landlock: "+c.WhyNoLandlock)
	}
	if !c.Seccomp {
		out = append(out, "no seccomp: "+c.WhyNoSeccomp)
	}
	return out
}

// ActiveFeatures describes the process's user and the active sandbox features.
func (c *Sandbox) ActiveFeatures() string {
	parts := []string{"user " + c.describeUser()}
	if c.Landlock {
		parts = append(parts, "landlock")
	}
	if c.Seccomp {
		parts = append(parts, "seccomp")
	}
	return strings.Join(parts, "; ")
}

// String returns a one-line summary that combines Word, Has and Lacks.
func (c *Sandbox) String() string {
	if c == nil {
		return c.State()
	}
	return c.State() + ": " + strings.Join(append([]string{c.ActiveFeatures()}, c.MissingFeatures()...), "; ")
}
