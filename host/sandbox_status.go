package host

import (
	"errors"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// SandboxStatus describes the restrictions in effect for a process; see package sandbox. Nodes report it to each
// other.
type SandboxStatus struct {
	User             string   `json:"user"`
	Root             bool     `json:"root"`
	Capabilities     []string `json:"capabilities"`
	Unprivileged     bool     `json:"unprivileged"`
	PrivilegedReason string   `json:"why_privileged,omitempty"`
	Landlock         bool     `json:"landlock"`
	NoLandlockReason string   `json:"why_no_landlock,omitempty"`
	ReadPaths        []string `json:"reads,omitempty"`
	WritePaths       []string `json:"writes,omitempty"`
	Seccomp          bool     `json:"seccomp"`
	NoSeccompReason  string   `json:"why_no_seccomp,omitempty"`
}

// ErrOutsideSandbox reports that the sandbox denies access to a file whose owner and mode would allow it. It
// matches fs.ErrPermission.
var ErrOutsideSandbox error = sandboxError{}

type sandboxError struct{}

func (sandboxError) Error() string {
	return "the path is outside the sandbox set up at startup: restart the server"
}

func (sandboxError) Unwrap() error { return unix.EACCES }

// wrapSandboxError replaces a permission error with ErrOutsideSandbox if the sandbox caused it. The test relies on
// access(2) ignoring Landlock.
func wrapSandboxError(name string, err error) error {
	if errors.Is(err, unix.EACCES) && unix.Faccessat(unix.AT_FDCWD, name, unix.R_OK, unix.AT_EACCESS) == nil {
		return &fs.PathError{Op: "open", Path: name, Err: ErrOutsideSandbox}
	}
	return err
}

// Open implements vfs.FS.
func (s systemFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.Open(name, o...)
	return f, wrapSandboxError(name, err)
}

// List implements vfs.FS.
func (s systemFS) List(dir string) ([]string, error) {
	names, err := s.FS.List(dir)
	return names, wrapSandboxError(dir, err)
}

// CheckSandboxAccess returns an error that wraps ErrOutsideSandbox if the sandbox denies access to a file or
// directory, and nil in all other cases.
func CheckSandboxAccess(fsys FS, name string) error {
	if info, err := fsys.Stat(name); err != nil || !info.IsDir() && !info.Mode().IsRegular() { // opening a FIFO would block
		return nil
	}
	f, err := fsys.Open(name)
	if err == nil {
		f.Close()
	}
	if errors.Is(err, ErrOutsideSandbox) {
		return err
	}
	return nil
}

func isOutsideSandbox(name string) bool {
	return CheckSandboxAccess(systemFS{vfs.Default}, name) != nil
}

// ResolverFileWarnings returns warnings if resolv.conf or the hosts file now links to a path outside the sandbox.
func ResolverFileWarnings(fsys FS) (out []string) {
	for _, name := range []string{resolvConf, hostsFile} {
		if err := CheckSandboxAccess(fsys, name); err != nil {
			out = append(out, err.Error())
		}
	}
	return out
}
