package config

import (
	"fmt"
	"path/filepath"
	"reflect"

	"bsmtpd/host"
)

// Sandbox holds the restrictions that the process applies to itself after startup.
type Sandbox struct {
	Privileges string   `key:"privileges" default:"auto" doc:"Drop unneeded capabilities: auto (as far as possible), require (refuse to start if that fails, or if running as root without node.user) or off."`
	Landlock   string   `key:"landlock" default:"auto" doc:"Use Landlock to restrict file access to configured paths and a few system files: auto (if the kernel supports it), require (refuse to start otherwise) or off."`
	Seccomp    string   `key:"seccomp" default:"auto" doc:"Use seccomp to block unneeded system calls: auto (if supported), require (refuse to start otherwise) or off."`
	Read       []string `key:"read" path:"read" default:"" doc:"Additional directory trees that the server can read. Use this for files that a later reload will refer to, or for the parent of a directory that gets replaced."`
	Write      []string `key:"write" path:"write" default:"" doc:"Additional directories that the server can write to."`
}

func (s Sandbox) check(errs *validator) {
	for _, option := range [][2]string{{"privileges", s.Privileges}, {"landlock", s.Landlock}, {"seccomp", s.Seccomp}} {
		errs.failIf(option[1] != "auto" && option[1] != "require" && option[1] != "off", "sandbox."+option[0], "invalid value %q; use auto, require or off", option[1])
	}
}

// PathAccess is the access that the node needs to the file or directory that a setting names. It is the value of
// the field's path tag.
type PathAccess string

// Every key that names a file or directory must have one of these tags.
const (
	AccessRead    PathAccess = "read"  // read a directory, or a file that may be replaced while the node runs
	AccessWrite   PathAccess = "write" // write to a directory that the node owns
	AccessDropDir PathAccess = "drop"  // collect files that other programs put in a directory
	accessNone    PathAccess = "no"    // no access after startup
)

// Path is a file or directory that a setting names.
type Path struct {
	Key, Name  string
	Access     PathAccess
	reloadable bool // a reload applies changes to the setting
}

// Paths returns the configured files and directories that a running node needs. The sandbox uses them as its
// allowlist.
func (c *Config) Paths() []Path {
	paths := configSchema().paths("", reflect.ValueOf(c).Elem(), false)
	for i, p := range paths {
		if p.Key == "login.files.dir" && !filepath.IsAbs(p.Name) {
			paths[i].Name = filepath.Join(c.Node.DataDir, p.Name)
		}
	}
	return paths
}

func (s *schema) paths(prefix string, v reflect.Value, reloadable bool) (out []Path) {
	for _, sec := range s.sections {
		for _, k := range sec.keys {
			field := v.FieldByIndex(k.index)
			add := func(name reflect.Value) {
				if name.String() != "" {
					out = append(out, Path{prefix + k.path, name.String(), k.access, reloadable || k.reloadable})
				}
			}
			switch {
			case k.element != nil:
				for i := range field.Len() {
					out = append(out, k.element.paths(fmt.Sprintf("%s%s[%d].", prefix, k.path, i), field.Index(i), reloadable || k.reloadable)...)
				}
			case k.access == "" || k.access == accessNone:
			case field.Kind() == reflect.Slice:
				for i := range field.Len() {
					add(field.Index(i))
				}
			default:
				add(field)
			}
		}
	}
	return out
}

// checkReloadablePaths returns an error that wraps host.ErrOutsideSandbox if a reloadable setting names a path
// outside the sandbox.
func (c *Config) checkReloadablePaths(fsys host.FS) error {
	for _, p := range c.Paths() {
		if !p.reloadable {
			continue
		}
		if err := host.CheckSandboxAccess(fsys, p.Name); err != nil {
			return fmt.Errorf("%s: %w", p.Key, err)
		}
	}
	return nil
}

// SandboxWarnings describes configured paths that are no longer inside the sandbox, because a directory was
// replaced or a symbolic link changed.
func (c *Config) SandboxWarnings(fsys host.FS) (warnings []string) {
	for _, p := range c.Paths() {
		if err := host.CheckSandboxAccess(fsys, p.Name); err != nil {
			warnings = append(warnings, fmt.Sprintf("%s: %v", p.Key, err))
		}
	}
	return warnings
}
