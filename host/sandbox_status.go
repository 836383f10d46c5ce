package host

import (
	"errors"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// SandboxStatus is what a process has given up: see package sandbox. Nodes tell it to each other.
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

// ErrOutsideSandbox is why a file cannot be opened that its owner and mode would allow. It is an fs.ErrPermission.
var ErrOutsideSandbox error = sandboxError{}

type sandboxError struct{}

func (sandboxError) Error() string {
	return "the path is outside the sandbox set up at startup: restart the server"
}

func (sandboxError) Unwrap() error { return unix.EACCES }

// wrapSandboxError gives err its cause, where that is the confinement. access(2) knows nothing of landlock.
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

// CheckSandboxAccess is an ErrOutsideSandbox if that keeps this process from a file or a folder, and else nil.
func CheckSandboxAccess(fsys FS, name string) error {
	if info, err := fsys.Stat(name); err != nil || !info.IsDir() && !info.Mode().IsRegular() { // a pipe would block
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

// ResolverFileWarnings tells of the machine's files about names that have come to lead out of sight.
func ResolverFileWarnings(fsys FS) (out []string) {
	for _, name := range []string{resolvConf, hostsFile} {
		if err := CheckSandboxAccess(fsys, name); err != nil {
			out = append(out, err.Error())
		}
	}
	return out
}
