package host

import (
	"errors"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// Confinement is what a process has given up: see package sandbox. Nodes tell it to each other.
type Confinement struct {
	User          string   `json:"user"`
	Root          bool     `json:"root"`
	Capabilities  []string `json:"capabilities"`
	Unprivileged  bool     `json:"unprivileged"`
	WhyPrivileged string   `json:"why_privileged,omitempty"`
	Landlock      bool     `json:"landlock"`
	WhyNoLandlock string   `json:"why_no_landlock,omitempty"`
	Reads         []string `json:"reads,omitempty"`
	Writes        []string `json:"writes,omitempty"`
	Seccomp       bool     `json:"seccomp"`
	WhyNoSeccomp  string   `json:"why_no_seccomp,omitempty"`
}

// ErrOutside is why a file cannot be opened that its owner and mode would allow. It is an fs.ErrPermission.
var ErrOutside error = outsideError{}

type outsideError struct{}

func (outsideError) Error() string {
	return "the path is outside the sandbox set up at startup: restart the server"
}

func (outsideError) Unwrap() error { return unix.EACCES }

// outside gives err its cause, where that is the confinement. access(2) knows nothing of landlock.
func outside(name string, err error) error {
	if errors.Is(err, unix.EACCES) && unix.Faccessat(unix.AT_FDCWD, name, unix.R_OK, unix.AT_EACCESS) == nil {
		return &fs.PathError{Op: "open", Path: name, Err: ErrOutside}
	}
	return err
}

// Open implements vfs.FS.
func (s systemFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.Open(name, o...)
	return f, outside(name, err)
}

// List implements vfs.FS.
func (s systemFS) List(dir string) ([]string, error) {
	names, err := s.FS.List(dir)
	return names, outside(dir, err)
}

// Outside is an ErrOutside if that keeps this process from a file or a folder, and else nil.
func Outside(files FS, name string) error {
	if info, err := files.Stat(name); err != nil || !info.IsDir() && !info.Mode().IsRegular() { // a pipe would block
		return nil
	}
	f, err := files.Open(name)
	if err == nil {
		f.Close()
	}
	if errors.Is(err, ErrOutside) {
		return err
	}
	return nil
}

func hidden(name string) bool { return Outside(systemFS{vfs.Default}, name) != nil }

// UnseenNames tells of the machine's files about names that have come to lead out of sight.
func UnseenNames(files FS) (out []string) {
	for _, name := range []string{resolvConf, hostsFile} {
		if err := Outside(files, name); err != nil {
			out = append(out, err.Error())
		}
	}
	return out
}
